/** A list of diagnostics (mesh/health/diagnostic.py). Many of one kind are folded, so that they hide no others. */
import { local } from "../core/data.js";
import { h } from "../core/dom.js";
import { ago, button, callLink, icon, muted, resourceLink } from "./basics.js";

const SHOWN_PER_CODE = 3;
const NOUNS = { Dataplane: "Proxy" };

/** The list, errors first; nothing if there are no troubles. mesh: the name that goes without saying. */
export function troubleList(troubles, mesh) {
  const ordered = troubles.toSorted((a, b) => Number(b.severity === "error") - Number(a.severity === "error"));
  const groups = [...Map.groupBy(ordered, (each) => each.code)].map(([code, items]) => group(code, items, mesh));
  return groups.length > 0 && h("ul.troubles", { "aria-label": "Problems" }, groups);
}

function group(code, troubles, mesh) {
  const state = local(`troubles ${code}`, { shown: SHOWN_PER_CODE });
  const [{ severity, remedy }] = troubles;
  const hidden = troubles.length - state.shown;
  const content = h(
    "div",
    troubles.slice(0, state.shown).map((each, n) => line(each, mesh, troubles[n - 1])),
    remedy && h("p.muted", `${remedy[0].toUpperCase()}${remedy.slice(1)}.`),
  );
  const more = hidden > 0 && button(() => (state.shown += 50), `${hidden} more`);
  return h("li", { key: code, class: severity }, icon(severity), h("span.unseen", severity), content, more);
}

function line(trouble, mesh, previous) {
  const { call, type, message, detail } = trouble;
  const subject = call ? callLink(call) : [NOUNS[type] ?? type, " ", resourceLink(trouble)];
  const where = trouble.mesh && trouble.mesh !== mesh && muted(` · mesh ${trouble.mesh}`);
  const since = call?.errorsSince && muted(" · began ", ago(call.errorsSince));
  return [h("p", subject, " ", message, where, since), detail && detail !== previous?.detail && h("pre.quote", detail)];
}
