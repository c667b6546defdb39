/** The map as SVG. Services, calls and zones are links, so the keyboard and screen readers reach them all. */
import { h } from "../core/dom.js";
import { count, percent, perSecond, short } from "../core/format.js";
import { callDiagnostics } from "../model/call_diagnostics.js";
import { severityOf } from "../model/mesh.js";
import { healthOf } from "../model/traffic.js";
import { callHref, empty, hrefOf, icon, muted, notice } from "../parts/basics.js";
import { layout, NODE } from "./layout.js";
import { choose } from "./selection.js";

const WIDTH = 1000;
const NAME_CHARS_MAX = 16;
const LABELLED_CALLS_MAX = 20; // among more, only failing calls and the one under the pointer have a label
const ICONS = { gateway: "gateway", ingress: "gateway", egress: "gateway", external: "external", multizone: "map" };
const LEGEND = { ok: "traffic", warning: "some errors", error: "failing", idle: "no traffic" };
const CAPTIONS = {
  "no-healthy-endpoint": "no healthy endpoints",
  "configuration-rejected": "configuration rejected",
  "clients-turned-away": "rejecting clients",
  "certificate-expired": "certificate expired",
  "certificate-expiring": "certificate expiring",
  "calls-failing": "requests failing",
  "calls-turned-away": "denying requests",
  "no-proxies": "no proxies",
};

/** The map with its legend. traffic: of model/traffic.js. options: those of `choose`. */
export function meshMap(mesh, traffic, options) {
  const { nodes, calls, total, callsTotal } = choose(mesh, traffic.calls, options);
  if (!nodes.length) {
    return empty(
      mesh.services.length ? "No matching services." : "No services yet. Start a proxy with raftmesh dp run.",
    );
  }
  const { width, height, lanes, places, curves } = layout(nodes, calls, Math.min(innerWidth, WIDTH));
  const failing = Map.groupBy(callDiagnostics(mesh, traffic), ({ to }) => to.id);
  const byPlace = (a, b) => places.get(a.id).x - places.get(b.id).x || places.get(a.id).y - places.get(b.id).y;
  const picture = h(
    "svg.map",
    {
      viewBox: `0 0 ${width} ${height}`,
      class: calls.length > LABELLED_CALLS_MAX && "dense",
      style: { "--width": `${width}px` },
    },
    h("defs", Object.keys(LEGEND).map(arrowHead)),
    lanes.map((each) => lane(each, width)),
    calls.toSorted((a, b) => (a.id < b.id ? -1 : 1)).map((call) => arrow(call, curves.get(call.id))),
    nodes.toSorted(byPlace).map((node) => box(node, places.get(node.id), failing.get(node.id) ?? [])),
  );
  const isPartial = total > nodes.length || callsTotal > calls.length;
  const part = `${nodes.length} of ${count(total, "service")}, ${calls.length} of ${
    count(callsTotal, "call")
  }; broken ones first`;
  return [
    h("div.scrolls", picture),
    h(
      "div.legend",
      Object.entries(LEGEND).map(([tone, text]) => h("span.line", { class: tone }, text)),
      isPartial && muted(part),
    ),
    traffic.notes.map((note) => notice("info", note)),
  ];
}

function arrowHead(tone) {
  const size = { markerWidth: 8, markerHeight: 10, refY: 5, markerUnits: "userSpaceOnUse", orient: "auto" };
  return h("marker", { id: `arrow-${tone}`, class: tone, ...size }, h("path", { d: "M0 0l8 5-8 5z" }));
}

function lane({ zone, y, height }, width) {
  const title = h("text", { x: 20, y: y + 23 }, zone ? `zone ${zone}` : "outside any zone");
  const label = zone ? h("a", { href: hrefOf({ type: "Zone", name: zone }) }, title) : title;
  return h("g.lane", { key: zone }, h("rect", { y, width, height, rx: 10 }), label);
}

function arrow(call, { path, label }) {
  const tone = healthOf(call);
  const lines = [call.isTcp && call.active ? `${call.active} open` : perSecond(call.rate)];
  if (call.errorRate) lines.push(`${percent(call.errorRate, call.rate)} errors`);
  else if (tone === "error") lines.push("no endpoints");
  else if (call.latencyMs !== null) lines.push(`${short(call.latencyMs)} ms`);
  const [width, height] = [14 + 6 * Math.max(...lines.map((line) => line.length)), 6 + 13 * lines.length];
  const text = h(
    "g.label",
    { transform: `translate(${label.x} ${label.y - height / 2})` },
    h("rect", { x: -width / 2, width, height, rx: 7 }),
    lines.map((line, n) => h("text", { y: 13.5 + 13 * n }, line)),
  );
  const name = `${call.from.name} calls ${call.to.name}: ${tone === "idle" ? LEGEND.idle : lines.join(", ")}`;
  return h(
    "a.call",
    {
      key: call.id,
      href: callHref(call),
      class: tone,
      style: { "--weight": 2 + Math.round(Math.log10(1 + call.rate)) },
    },
    h("title", name),
    h("path.target", { d: path }),
    h("path.line", { d: path, "marker-end": `url(#arrow-${tone})` }),
    tone !== "idle" && [h("path.flow", { d: path }), text],
  );
}

function box(node, { x, y }, failing) {
  const troubles = [...node.troubles, ...failing];
  const tone = troubles.length || node.status !== "unknown" ? severityOf(troubles) : "idle";
  const caption = captionOf(node, troubles);
  const name = node.name.length > NAME_CHARS_MAX ? `${node.name.slice(0, NAME_CHARS_MAX - 1)}…` : node.name;
  const href = hrefOf(node.proxy ?? { ...node, type: "Service" });
  return h(
    "a.node",
    { key: node.id, href, class: tone, transform: `translate(${x} ${y - NODE.height / 2})` },
    h("title", `${node.name}: ${caption}`),
    h("rect.body", { ...NODE, rx: 10 }),
    h("rect.tile", { x: 10, y: 12, width: 30, height: 30, rx: 8 }),
    icon(ICONS[node.role] ?? "service", { x: 16, y: 18 }),
    h("text.name", { x: 49, y: 24 }, name),
    h("text.caption", { x: 49, y: 40 }, caption),
  );
}

function captionOf({ members, serving, role, status }, troubles) {
  const code = Object.keys(CAPTIONS).find((each) => troubles.some((trouble) => trouble.code === each));
  if (code) return CAPTIONS[code];
  if (members.length) return `${serving} of ${count(members.length, "proxy", "proxies")} ready`;
  return status === "unknown" && role !== "service" ? `${role} service` : `${role}, ${status}`;
}
