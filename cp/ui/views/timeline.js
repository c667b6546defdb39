/**
 * Every change with who, what and why, and the difference between two moments.
 * Parameters: `from`, the index to compare the page's moment with; `search`, `scope`; `older`, where the list starts.
 */
import { may, read } from "../core/data.js";
import { h } from "../core/dom.js";
import { here, href, route, setParams } from "../core/route.js";
import { card, empty, filterField, heading, linkButton, loaded, menu, muted } from "../parts/basics.js";
import { commitList, resultList } from "../parts/changes.js";
import { guardCard } from "../parts/guards.js";

const PAGE_COMMITS = 25;
const SCOPES = [
  ["", "Changes by users in this mesh"],
  ["mesh", "All changes in this mesh"],
  ["all", "All changes everywhere"],
];

export function view(mesh) {
  const { from, search, older, scope = "" } = route.params;
  const filters = { mesh: scope === "all" ? null : mesh.name, search };
  // The list goes on beyond the page's moment, so that the user can step forwards, too.
  const commits = read("/history/commits", { ...filters, automatic: scope !== "", size: PAGE_COMMITS, at: older });
  const list = (page) => [
    commitList(page.items, actions),
    h(
      "div.actions",
      older && linkButton(here({ older: null }), "Newest"),
      page.older && linkButton(here({ older: page.older }), "Older"),
    ),
  ];
  const scopes = menu("Scope", SCOPES, scope, (value) => setParams({ scope: value, older: null }));
  return [
    heading(
      "Timeline",
      "Who changed what, when and why. Select a point in time, and every view shows the mesh as it was.",
    ),
    guardCard(mesh),
    from && comparison(from, filters),
    card("Changes", loaded(commits, list), filterField("search", "Name, kind, user or reason"), scopes),
  ];
}

function actions({ index, via }) {
  const moment = (param, text) =>
    h("a.button", { href: here({ [param]: index }), "aria-current": route.params[param] === String(index) }, text);
  return [muted(`#${index}`, via && ` via ${via}`), moment("at", "Go here"), moment("from", "Compare from here")];
}

function comparison(from, filters) {
  const { at } = route.params;
  const differences = (diff) => (diff.total ? resultList(diff) : empty("No differences."));
  const content = card(
    `From index ${from} to ${at ? `index ${at}` : "now"}`,
    loaded(read("/history/diff", { from, ...filters }), differences),
    may("WRITE") && linkButton(href("change", { to: from, at: null }), `Roll back to ${from}`),
    linkButton(here({ from: null }), "Close"),
  );
  return h("div", { key: `from ${from}`, tabindex: -1, created: (element) => element.focus() }, content);
}
