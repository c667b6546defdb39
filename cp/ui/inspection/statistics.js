/** Envoy's own counters, for the one proxy that the user looks at. Load reports count failures; these tell why. */
import { call } from "../core/api.js";
import { cached, every, may } from "../core/data.js";
import { h } from "../core/dom.js";
import { short } from "../core/format.js";
import { route } from "../core/route.js";
import { proxyPath } from "../model/kinds.js";
import { badge, empty, loaded, muted, notice, resourceLink } from "../parts/basics.js";
import { table } from "../parts/table.js";

const POLL_S = 3;
const INTERNAL = /^(ads_cluster|access_log_sink|_?kuma_|system_)/;
const INBOUND = /^(localhost_|self_inbound|inbound_)/;

/** What the counters of a cluster mean. */
const OF_CLUSTERS = {
  upstream_cx_none_healthy: "no endpoint was healthy",
  upstream_cx_connect_fail: "connecting failed",
  upstream_rq_timeout: "a request timed out (MeshTimeout)",
  upstream_rq_per_try_timeout: "an attempt timed out (MeshRetry)",
  upstream_rq_pending_overflow: "too many requests (MeshCircuitBreaker)",
  upstream_cx_overflow: "too many connections (MeshCircuitBreaker)",
  upstream_rq_rx_reset: "a request was reset by the other side",
  "ssl.connection_error": "the TLS handshake failed",
  "ssl.fail_verify_error": "the certificate was not trusted",
  "ssl.fail_verify_san": "the certificate had another identity",
  upstream_rq_403: "the response had status 403",
  upstream_rq_429: "the response had status 429",
  upstream_rq_5xx: "the response had a status of 5xx",
};
/** The same for the filters of listeners, by the end of the counter's name. */
const OF_FILTERS = {
  "rbac.denied": "a caller was denied (MeshTrafficPermission)",
  "fault.aborts_injected": "an error was injected on purpose (MeshFaultInjection)",
  ".rate_limited": "a caller was over the limit (MeshRateLimit)",
  "ssl.connection_error": "the TLS handshake of a caller failed; it may have no proxy (mTLS)",
  "ssl.fail_verify_no_cert": "a caller had no certificate (mTLS)",
};

/** Why the admin interface of a proxy cannot be shown, or nothing if it can. */
export function unavailable(proxy, right) {
  if (route.params.at) return empty("Envoy only tells its present state. Return to the present to see it.");
  if (!proxy.since) return empty(`${proxy.name} has never connected, so the address of its Envoy is unknown.`);
  if (proxy.status === "offline") return empty(`${proxy.name} is disconnected, so its Envoy is not asked.`);
  return !may(right) && empty(`This needs the right ${right}.`);
}

/** `draw({now, first})` with two Maps of counters: the latest reading, and the first since the view was opened. */
function withCounters(proxy, draw) {
  const path = `${proxyPath(proxy)}/stats`;
  const load = async (former) => {
    const text = await call(path, { usedonly: true });
    const now = new Map([...text.matchAll(/^(.+): (\d+)$/gm)].map(([, name, value]) => [name, Number(value)]));
    return { now, first: former?.first ?? now };
  };
  return unavailable(proxy, "VIEW_STATS") || loaded(cached(`counters ${path}`, every(POLL_S), load), draw);
}

function clustersOf(counters) {
  const pattern = /^cluster\.(.+)\.(membership_total|upstream_cx_total|upstream_cx_none_healthy)$/;
  const names = new Set([...counters.keys()].map((name) => name.match(pattern)?.[1]));
  return [...names].filter((name) => name && !INTERNAL.test(name));
}

/** `{counter, meaning}` of each kind of failure that a cluster has had. */
function failuresOf(counters, cluster, prefix = "") {
  return Object.entries(OF_CLUSTERS)
    .map(([name, meaning]) => ({ counter: `cluster.${cluster}.${name}`, meaning: prefix + meaning }))
    .filter(({ counter }) => counters.get(counter));
}

function inboundFailures(counters) {
  const ofFilters = Object.entries(OF_FILTERS).flatMap(([end, meaning]) =>
    [...counters].filter(([name, value]) => value && name.endsWith(end) && !name.startsWith("cluster."))
      .map(([counter]) => ({ counter, meaning }))
  );
  const applications = clustersOf(counters).filter((name) => INBOUND.test(name));
  return [...ofFilters, ...applications.flatMap((name) => failuresOf(counters, name, "towards the application, "))];
}

/** Whether a cluster leads to a service, in any of the schemes of names: by tag, as a subset, or as a resource. */
export function leadsTo(cluster, service) {
  return `_${cluster.replace(/-[0-9a-f]{16}$/, "")}_`.replaceAll(".", "_").includes(
    `_${service.replaceAll(".", "_")}_`,
  );
}

/** The failures that a proxy has counted: of its calls to a service or, without one, of the calls that it got. */
export function failureReasons(proxy, service) {
  const list = ({ now, first }) => {
    const clusters = service && clustersOf(now).filter((name) => leadsTo(name, service));
    const found = clusters ? clusters.flatMap((name) => failuresOf(now, name)) : inboundFailures(now);
    const item = ({ counter, meaning }) => {
      const isRising = now.get(counter) > (first.get(counter) ?? 0);
      const times = h("strong", `${short(now.get(counter))} × `);
      return h("p", { title: counter }, times, meaning, " ", isRising && badge("error", "rising"));
    };
    return found.length ? found.map(item) : empty("No failure since its Envoy started.");
  };
  return h("div", h("h3", service ? "Sent by " : "Received by ", resourceLink(proxy)), withCounters(proxy, list));
}

/** All inbounds and outbounds of a proxy with their totals, the failing ones first. None is hidden. */
export function clusterTable(proxy) {
  return withCounters(proxy, ({ now }) => {
    const rows = clustersOf(now).map((name) => ({ name, failures: failuresOf(now, name) }));
    const of = (row, counter) => now.get(`cluster.${row.name}.${counter}`) ?? 0;
    const column = (counter) => ({
      value: (row) => of(row, counter),
      cell: (row) => short(of(row, counter)),
      isNumber: true,
    });
    const failure = ({ counter, meaning }) => h("p.error.toned", `${short(now.get(counter))} × ${meaning}`);
    const open = [...now].filter(([name, value]) => value && /\.circuit_breakers\..*_open$/.test(name));
    return [
      open.map(([name]) => notice("error", "A circuit breaker is open: ", h("code", name))),
      table("clusters", rows.sort((a, b) => b.failures.length - a.failures.length), {
        Cluster: (row) => row.name,
        Direction: (row) => (INBOUND.test(row.name) ? "inbound" : "outbound"),
        Healthy: (row) => `${of(row, "membership_healthy")} of ${of(row, "membership_total")}`,
        "2xx": column("upstream_rq_2xx"),
        "4xx": column("upstream_rq_4xx"),
        "5xx": column("upstream_rq_5xx"),
        "Bytes sent": column("upstream_cx_tx_bytes_total"),
        "Bytes received": column("upstream_cx_rx_bytes_total"),
        Failures: {
          value: (row) => row.failures.length,
          cell: (row) => (row.failures.length ? row.failures.map(failure) : muted("none")),
        },
      }),
    ];
  });
}
