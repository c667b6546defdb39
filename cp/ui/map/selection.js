/** What the map draws. Nobody can read hundreds of services, so it chooses first: what is broken, and its neighbours. */
import { severityOf } from "../model/mesh.js";
import { declaredCalls } from "../model/traffic.js";

const CALLS_PER_NODE_MAX = 2;
const EXCERPT_NODES = 16; // if not all fit, a larger part only hides what is broken
const URGENCY = { error: 2, warning: 1, ok: 0 };

/**
 * `{nodes, calls, total, callsTotal}`: at most `limit` services and zone proxies, and the calls among them.
 * seen: the calls with traffic. focus(node): whether to draw it, with its neighbours; without it, all are drawn.
 */
export function choose(mesh, seen, { focus = (_node) => true, limit }) {
  const pair = ({ from, to }) => `${from.id} ${to.name}`;
  const used = new Set(seen.map(pair));
  const all = [...seen, ...declaredCalls(mesh).filter((call) => !used.has(pair(call)))];
  const calls = all.filter(({ from, to }) => focus(from) || focus(to));
  const ends = (some) => some.flatMap(({ from, to }) => [from, to]);
  const urgency = (node) => URGENCY[severityOf(node.troubles)];
  const importance = (call) =>
    (call.errorRate ? 8 : 0) + (call.lastSeen ? 3 : 0) + urgency(call.to) + urgency(call.from);
  calls.sort((a, b) => importance(b) - importance(a) || (a.id < b.id ? -1 : 1));
  const wanted = [...mesh.services, ...zoneProxies(mesh)].filter(focus).sort((a, b) => urgency(b) - urgency(a));
  const ranked = [
    ...ends(calls.filter((call) => call.errorRate)),
    ...wanted.filter(urgency),
    ...ends(calls),
    ...wanted,
  ];
  const unique = [...new Map(ranked.map((node) => [node.id, node]))];
  const nodes = new Map(unique.length > limit ? unique.slice(0, Math.min(limit, EXCERPT_NODES)) : unique);
  const among = calls.filter(({ from, to }) => nodes.has(from.id) && nodes.has(to.id));
  const totals = { total: unique.length, callsTotal: calls.length };
  return { nodes: [...nodes.values()], calls: among.slice(0, limit * CALLS_PER_NODE_MAX), ...totals };
}

function zoneProxies(mesh) {
  const node = (proxy) => ({
    ...proxy,
    id: `${proxy.type} ${proxy.name}`,
    proxy,
    members: [],
    troubles: mesh.troublesOf(proxy),
  });
  return mesh.proxies.filter((proxy) => !proxy.mesh).map(node);
}
