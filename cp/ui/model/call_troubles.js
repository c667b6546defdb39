/** What traffic shows to be broken, in the form of the API's troubles. Each also has the service `to` that it hits. */
import { local } from "../core/data.js";
import { percent, perSecond } from "../core/format.js";
import { severityOf } from "./mesh.js";
import { healthOf, total } from "./traffic.js";

// Callers and callees report at different moments, so only a large difference that lasts is a trouble.
const TURNED_AWAY = { share: 0.3, rateMin: 1, lastsMs: 6000 };

/** traffic: of model/traffic.js. */
export function callTroubles(mesh, traffic) {
  const isComplete = !mesh.isPast && !traffic.notes.length && traffic.data?.proxies >= reporters(mesh);
  const incoming = isComplete ? Map.groupBy(traffic.calls, (call) => call.to) : [];
  const inbounds = Map.groupBy(traffic.inbounds, (each) => each.service);
  return [
    ...[...traffic.calls, ...traffic.elsewhere].filter((call) => call.errorRate).map(failing),
    ...[...incoming].flatMap(([to, calls]) => (traffic.covers(to) && turnedAway(to, calls, inbounds)) || []),
  ];
}

/** Services with the status that these troubles give them: one whose calls fail is not "online". */
export function judged(services, troubles) {
  const hits = Map.groupBy(troubles, ({ to }) => to.id);
  return services.map((service) => {
    const status = { error: "failing", warning: "degraded" }[severityOf(hits.get(service.id) ?? [])];
    return status && service.status !== "offline" ? { ...service, status } : service;
  });
}

function reporters({ proxies }) {
  return proxies.filter(({ role, status }) => status !== "offline" && (role === "sidecar" || role === "gateway"))
    .length;
}

function failing(call) {
  return {
    severity: healthOf(call),
    code: "calls-failing",
    mesh: call.from.mesh,
    call,
    to: call.to,
    message: `fails: ${percent(call.errorRate, call.rate)} of ${perSecond(call.rate)}`,
    remedy: "open the call for the reason, and for what changed before",
  };
}

/** To a caller's Envoy, a denied or rate-limited request is a success. It shows in that the application never gets it. */
function turnedAway(service, calls, inbounds) {
  if (!service.members.length || service.role !== "service") return null;
  const arrivals = [...new Set([service.name, ...service.callers])].flatMap((name) => inbounds.get(name) ?? []);
  if (calls.some((call) => call.isTcp) || arrivals.some((each) => each.protocol === "tcp")) return null;
  const [sent, arrived] = [total(calls), total(arrivals)];
  const missing = sent.rate - sent.errorRate - arrived.rate;
  if (missing < Math.max(sent.rate * TURNED_AWAY.share, TURNED_AWAY.rateMin)) return null;
  const { since } = local(`turned away ${service.id}`, { since: Date.now() });
  return Date.now() - since > TURNED_AWAY.lastsMs && {
    severity: "warning",
    code: "calls-turned-away",
    type: "Service",
    name: service.name,
    to: service,
    message: `turns calls away: ${perSecond(sent.rate)} are sent, ${perSecond(arrived.rate)} reach its application`,
    remedy: "check its permissions and rate limits; each of its calls shows the reason",
  };
}
