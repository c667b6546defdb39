/**
 * Plans and writes. The page writes in one way only: the transaction whose plan the user sees, on the condition that
 * its resources have not changed since. A *transaction* is `{body, type, since}`: its text, "json" or "yaml", and
 * the log index at which its resources were read, if they were.
 */
import { call } from "../core/api.js";
import { local } from "../core/data.js";
import { h } from "../core/dom.js";
import { count, sentence } from "../core/format.js";
import { redraw } from "../core/redraw.js";
import { href } from "../core/route.js";
import { typeName } from "../inspection/configuration.js";
import { chips, empty, linkButton, muted, notice, resourceLink } from "../parts/basics.js";
import { resultList } from "../parts/changes.js";

const PROXIES_SHOWN = 5;
const GUARD_DURATION = "2m";
const SIGNS = { add: "+", change: "~", remove: "−" };

function send({ body, type, since }, params, headers) {
  const options = { method: "POST", body, headers: { "Content-Type": `application/${type}`, ...headers } };
  return call("/transactions", { ifUnchangedSince: since, ...params }, options);
}

/** The API's dry run, with the `transaction` to apply, and a `requestId` that makes a retry safe. Throws ApiError. */
export async function makePlan(transaction) {
  const plan = await send(transaction, { dryRun: true });
  const requestId = `gui-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;
  return { ...plan, requestId, transaction: { ...transaction, since: transaction.since ?? plan.index } };
}

const changesSomething = (plan) => plan.results.some((result) => result.outcome !== "unchanged");

/** What a plan changes: fields, calls, proxies and their Envoy resources. */
export function planDetails(plan) {
  const fields = resultList(plan, { isPlan: true });
  if (!changesSomething(plan)) return fields;
  const { endedCalls = [], endedCallsTotal = 0, endedCallsReason, proxies, proxiesTotal, proxiesReason } = plan;
  const others = proxies.slice(PROXIES_SHOWN);
  return [
    (plan.losses ?? []).map((loss) => notice("error", sentence(loss))),
    fields,
    plan.withoutIdentityTotal > 0 && withoutIdentity(plan),
    h(
      "h3",
      endedCallsTotal ? `${count(endedCallsTotal, "call")} would be blocked` : "No observed calls would be blocked",
    ),
    endedCalls.map((call) => notice("error", call.message)),
    (plan.drains ?? []).map(({ message }) => notice("warning", message)),
    endedCallsReason && empty(`Not all calls were checked: ${endedCallsReason}.`),
    h("h3", `${count(proxiesTotal, "proxy", "proxies")} would be reconfigured`),
    proxies.slice(0, PROXIES_SHOWN).map(proxyChange),
    others.length > 0 && h("details", h("summary", `${others.length} more`), others.map(proxyChange)),
    proxiesReason && empty(proxiesReason),
  ];
}

function withoutIdentity({ withoutIdentity: proxies, withoutIdentityTotal: total }) {
  const reasons = proxies.slice(0, PROXIES_SHOWN).map(({ name, reason }) => h("p", `${name}: ${reason}`));
  return notice("warning", h("strong", `${count(total, "proxy", "proxies")} would have no identity`), reasons);
}

function proxyChange(proxy) {
  const resources = proxy.resources.map(({ op, type, name }) => `${SIGNS[op]} ${typeName(type)} ${name}`);
  const hidden = proxy.resourcesTotal - resources.length;
  return h("p", resourceLink(proxy), " ", chips(resources), hidden > 0 && muted(` and ${hidden} more`));
}

/** The reason and the button. plan: null while there is no current one. done(response): called after the write. */
export function applyForm(plan, done, suggestedReason = "") {
  const state = local(`apply ${suggestedReason}`, { reason: suggestedReason });
  const onsubmit = async (event) => {
    event.preventDefault();
    Object.assign(state, { isBusy: true, error: null, plan });
    const reason = String.fromCharCode(...new TextEncoder().encode(state.reason)); // a header is a string of bytes
    try {
      const written = await send(plan.transaction, state.isGuarded ? { guard: GUARD_DURATION } : {}, {
        "X-Raftmesh-Reason": reason,
        "X-Raftmesh-Request-Id": plan.requestId,
      });
      done(written);
    } catch (error) {
      state.error = error;
    }
    state.isBusy = false;
    redraw();
  };
  const oninput = ({ target }) => (state.reason = target.value);
  const field = h("input", {
    "aria-label": "Reason",
    placeholder: "Reason (recorded in the timeline)",
    value: state.reason,
    oninput,
  });
  const onchange = ({ target }) => (state.isGuarded = target.checked);
  const guard = h(
    "label",
    { title: `Watch the affected calls for ${GUARD_DURATION}, and undo the change if they get worse` },
    h("input", { type: "checkbox", checked: Boolean(state.isGuarded), onchange }),
    " Guard",
  );
  const disabled = !plan || !changesSomething(plan) || state.isBusy;
  return [
    state.error && state.plan === plan &&
    notice("error", state.error.message, state.error.status === 412 && ". Plan again."),
    h("form.apply", { onsubmit }, field, guard, h("button.button.primary", { disabled }, "Apply")),
  ];
}

/** The confirmation of a write, with its warnings. It takes the focus from the form that it replaces. */
export function applied({ index, results, endedCalls = [], drains = [] }) {
  const actions = h(
    "div.actions",
    linkButton(href("change", { undo: index, at: null }), "Undo"),
    linkButton(href("overview", { at: null }), "See the effect"),
  );
  const attributes = { key: `applied ${index}`, role: "status", tabindex: -1, created: (element) => element.focus() };
  const warnings = [
    ...endedCalls.map(({ message }) => notice("error", message)),
    ...drains.map(({ message }) => notice("warning", message)),
    ...results.flatMap(({ type, name, warnings = [] }) =>
      warnings.map((warning) => notice("warning", `${type} ${name}: ${warning}`))
    ),
  ];
  return h(
    "div.view",
    attributes,
    notice(warnings.length ? "info" : "ok", `Applied at index ${index}.`),
    warnings,
    actions,
  );
}
