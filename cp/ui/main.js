/**
 * Starts the page. It is one function from the address and the API's responses to a tree of elements, which runs
 * again whenever one of them changes. docs/design/api.md says why it uses no library.
 * A replica reads these files once, so restart it after a change.
 *
 *     core/        elements, the address, requests, the watch     frame/       what surrounds every view
 *     model/       services, proxies and calls of one mesh        map/         the map: groups, layout, drawing
 *     parts/       tables, cards, lists of changes and problems   inspection/  policy values and Envoy's state
 *     edit/        the YAML editor and plans                      views/       one module for each address
 */
import { session, signInByLink } from "./core/api.js";
import { dropUnused } from "./core/data.js";
import { h, patch } from "./core/dom.js";
import { watch } from "./core/live.js";
import { onRedraw, redraw } from "./core/redraw.js";
import { route } from "./core/route.js";
import { frame, VIEWS } from "./frame/frame.js";
import { signInForm } from "./frame/sign_in.js";
import { currentMesh } from "./model/mesh.js";
import { loaded, notice } from "./parts/basics.js";

const TICK_MS = 1000; // for relative times, and for data that is polled

// All at the start: a view must still open when the replica that has served the page is gone.
const load = async (name) => /** @type {const} */ ([name, await import(`./views/${name}.js`)]);
const modules = new Map(await Promise.all([...VIEWS.keys()].map(load)));

function page() {
  if (session.refusal) return signInForm();
  const mesh = currentMesh();
  document.title = `${route.params.name ?? VIEWS.get(route.view)?.title ?? route.view} · raftmesh`;
  return frame(mesh.data, h("div.view", { key: `${route.view} ${route.params.name}` }, content(mesh)));
}

function content(mesh) {
  const name = route.view;
  if (!VIEWS.has(name)) return notice("warning", "Page not found.");
  try {
    return mesh.data ? modules.get(name).view(mesh.data) : loaded(mesh, null);
  } catch (error) {
    reportError(error); // the frame must stay usable, to leave this view
    return notice("error", `Failed to load this view: ${error.message}`);
  }
}

// A link that is pasted into an open tab changes only the fragment.
addEventListener("hashchange", () => route.params["sign-in"] && location.reload());
await signInByLink();
await watch();
onRedraw(() => {
  patch(document.getElementById("page"), page());
  dropUnused();
});
setInterval(redraw, TICK_MS);
