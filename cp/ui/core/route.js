/** The address, `#/VIEW?name=value`. It holds all that selects what is shown, so every view can be shared as a link. */
import { redraw } from "./redraw.js";

/** The present address. In all views, `params.mesh` is the mesh, and `params.at` the log index of a past state. */
export const route = parse();

function parse() {
  const [, view, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/);
  return { view: view || "overview", params: Object.fromEntries(new URLSearchParams(query)) };
}

/** `?name=value` for the parameters that have a value, or "". */
export function queryString(params) {
  const given = Object.entries(params).filter(([, value]) => (value ?? "") !== "");
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

/** The address of a view, in the present mesh and moment unless `params` names others. */
export function href(view, params = {}) {
  return `#/${view}${queryString({ at: route.params.at, ...params, mesh: params.mesh || route.params.mesh })}`;
}

/** The present address with some parameters changed; null removes one. */
export function here(params) {
  return href(route.view, { ...route.params, ...params });
}

/** Change parameters without a new entry in the browser's history. */
export function setParams(params) {
  history.replaceState(null, "", here(params));
  Object.assign(route, parse());
  redraw();
}

addEventListener("hashchange", () => {
  const next = parse();
  if (next.view !== route.view || next.params.name !== route.params.name) {
    scrollTo(0, 0);
    document.querySelector("main")?.focus({ preventScroll: true });
  }
  Object.assign(route, next);
  redraw();
});
