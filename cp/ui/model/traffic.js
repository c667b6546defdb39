/**
 * Who calls whom, from `GET /traffic`. A *call* joins two services of model/mesh.js, over all ports:
 * `{id, from, to, edges, rate, errorRate, active, latencyMs, errorsSince, errorsBy, lastSeen, isTcp}`.
 * Rates are per second.
 */
import { call } from "../core/api.js";
import { cached, every } from "../core/data.js";
import { queryString } from "../core/route.js";

const POLL_S = 3;
const NEWEST_REPORTS = "10s"; // any window below a minute
const NAMES_MAX = 4; // each takes a request
const ERROR_SHARE = 0.05; // fewer errors are a warning

/**
 * `{calls, elsewhere, inbounds, diagnostics, covers, data, notes, isKnown}` at the page's moment. params: of the API.
 * data: its response, if any. elsewhere: the calls of other meshes, with the parameter `mesh: null`.
 * inbounds: what applications received. covers(service): whether all its traffic is included.
 * notes: why calls may be missing. isKnown: whether the API has answered.
 */
export function trafficOf(mesh, params = {}) {
  const asked = { mesh: mesh.name, ...params };
  const [version, moment] = mesh.isPast
    ? [mesh.time, { at: mesh.time }]
    : [every(POLL_S), { live: true, window: NEWEST_REPORTS }];
  const { data, error } = cached(
    `traffic${queryString(asked)}`,
    version,
    () => call("/traffic", { ...asked, ...moment, diagnostics: true }),
  );
  const notes = error ? [`Traffic is not available. ${error.message}`] : (data?.warnings ?? []);
  const place = (edge) => ([edge.mesh, edge.destination.mesh].includes(mesh.name) ? "own" : "others");
  const { own = [], others = [] } = Object.groupBy(data?.edges ?? [], place);
  const inbounds = data?.inbounds.filter((each) => each.mesh === mesh.name) ?? [];
  return {
    calls: callsOf(mesh, own),
    elsewhere: callsOf(mesh, others),
    inbounds,
    diagnostics: data?.diagnostics?.items ?? [],
    covers: () => true,
    data,
    notes,
    isKnown: Boolean(data ?? error),
  };
}

/**
 * As `trafficOf`, with series, for the calls from and to one service. In addition `service`:
 * its name as a destination in the API. As callers, its proxies may have other names.
 */
export function trafficAround(mesh, name) {
  const parts = mesh.services.filter((each) => each.name === name);
  const service = parts[0]?.namespace ? name.slice(0, -parts[0].namespace.length - 1) : name;
  const names = [...new Set([service, ...parts.flatMap((each) => each.callers)])].slice(0, NAMES_MAX);
  const all = names.map((each) => trafficOf(mesh, { service: each, series: true }));
  const calls = new Map(all.flatMap((each) => each.calls).map((each) => [each.id, each]));
  const inbounds = all.flatMap(({ data }, n) => data?.inbounds.filter((each) => each.service === names[n]) ?? []);
  const diagnostics = all.flatMap((each) => each.diagnostics);
  return {
    ...all[0],
    calls: [...calls.values()],
    inbounds,
    diagnostics,
    covers: (each) => each.name === name,
    service,
  };
}

/** Join edges of the API into calls. A service that the topology does not have (any more) is made up. */
export function callsOf(mesh, edges) {
  const find = finder(mesh);
  const ends = edges.map((edge) => ({
    ...edge,
    from: find({ mesh: edge.mesh, ...edge.source }),
    to: find(edge.destination),
  }));
  const groups = Map.groupBy(ends, ({ from, to }) => `${from.id} ${to.id}`);
  return [...groups].map(([id, group]) => ({ id, from: group[0].from, to: group[0].to, ...total(group) }));
}

/** Calls without traffic: those that the outbounds and reachable backends of proxies declare. */
export function declaredCalls(mesh) {
  const edgesOf = (source) => source.calls.map((name) => ({ source, destination: { name }, near: source.zone }));
  const local = new Set(mesh.services.map((each) => each.id));
  const edges = mesh.services.flatMap(edgesOf);
  for (const { destination, near } of edges) if (local.has(`${destination.name}@${near}`)) destination.zone = near;
  return callsOf(mesh, edges);
}

/** The name in the topology of one end of an edge. */
export function serviceName({ name, namespace }) {
  return namespace ? `${name}.${namespace}` : name;
}

function finder(mesh) {
  const known = new Map();
  const add = (name, service) => known.set(`${name}@${service.zone}`, service).set(name, service);
  for (const service of mesh.services) for (const caller of service.callers) add(caller, service);
  for (const service of mesh.services) add(service.name, service);
  return (end) => {
    const name = serviceName(end);
    const isForeign = end.mesh && end.mesh !== mesh.name;
    const id = `${isForeign ? `${end.mesh}/` : ""}${name}@${end.zone ?? ""}`;
    const named = isForeign ? null : known.get(name);
    const unknown = { id, name, mesh: end.mesh, zone: end.zone ?? "", role: "service", status: "unknown" };
    return known.get(id) ?? (named && !(named.zone && end.zone) ? named : { ...unknown, members: [], troubles: [] });
  };
}

/** The sums of edges, or of calls. The latency is the mean of all requests for which it is known, or null. */
export function total(edges) {
  const sum = (items, value) => items.reduce((result, each) => result + (value(each) ?? 0), 0);
  const times = (name) => edges.flatMap((each) => each[name] ?? []).sort();
  const timed = edges.filter((each) => typeof each.latencyMs === "number" && each.rate);
  const timedRate = sum(timed, (each) => each.rate);
  return {
    edges,
    rate: sum(edges, (each) => each.rate),
    errorRate: sum(edges, (each) => each.errorRate),
    active: sum(edges, (each) => each.active),
    latencyMs: timedRate ? sum(timed, (each) => each.latencyMs * each.rate) / timedRate : null,
    errorsSince: times("errorsSince")[0],
    errorsBy: times("errorsBy")[0],
    lastSeen: times("lastSeen").at(-1),
    isTcp: edges.length > 0 && edges.every((each) => each.isTcp ?? each.protocol === "tcp"),
  };
}

/** "error" or "warning" if a call fails, "ok" if it has traffic, else "idle". */
export function healthOf({ rate, errorRate, active, to, lastSeen }) {
  if (!rate && !active && lastSeen && to?.status === "offline") return "error"; // Envoy reports none of these failures
  if (errorRate) return errorRate >= rate * ERROR_SHARE ? "error" : "warning";
  return rate || active ? "ok" : "idle";
}
