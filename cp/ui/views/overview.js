/** The first view: what is broken, then the map, the latest changes, and the state of the mesh. */
import { may, poll } from "../core/data.js";
import { h } from "../core/dom.js";
import { count, percent, perSecond } from "../core/format.js";
import { live } from "../core/live.js";
import { href } from "../core/route.js";
import { meshMap } from "../map/drawing.js";
import { callDiagnostics, withCallStatus } from "../model/call_diagnostics.js";
import { severityOf } from "../model/mesh.js";
import { total, trafficOf } from "../model/traffic.js";
import {
  ago,
  badge,
  card,
  chips,
  columns,
  empty,
  facts,
  figures,
  hrefOf,
  icon,
  link,
  linkButton,
  muted,
  resourceLink,
} from "../parts/basics.js";
import { latestChanges } from "../parts/changes.js";
import { table } from "../parts/table.js";
import { troubleList } from "../parts/troubles.js";

const MAP_SERVICES_MAX = 16;
const CERTIFICATES_SHOWN = 5;
const FEATURES = {
  Permissions: "MeshTrafficPermission",
  Metrics: "MeshMetric",
  "Access logs": "MeshAccessLog",
  Traces: "MeshTrace",
};

const isConnected = (proxy) => proxy.status !== "offline";

export function view(mesh) {
  const traffic = trafficOf(mesh, { mesh: null });
  const others = [...(mesh.isPast ? [] : clusterTroubles()), ...callDiagnostics(mesh, traffic)];
  const troubles = [...others, ...mesh.troubles.items];
  const settings = mesh.meshes.find((each) => each.name === mesh.name);
  return [
    verdict(mesh, traffic, severityOf(troubles), others.length + mesh.troubles.total),
    troubleList(troubles, mesh.name),
    card("Map", meshMap(mesh, traffic, { limit: MAP_SERVICES_MAX }), linkButton(href("map"), "All traffic")),
    columns(
      card(
        "Recent changes",
        latestChanges({ mesh: mesh.name, automatic: false, size: 4 }),
        linkButton(href("timeline"), "All changes"),
      ),
      h(
        "div.view",
        certificates(mesh),
        settings && meshCard(mesh, settings),
        mesh.meshes.length > 1 && meshTable(mesh),
      ),
    ),
  ];
}

/** The headline. It is green only if the page knows that all is well. */
function verdict(mesh, traffic, severity, number) {
  const isOutdated = !live.isConnected && !mesh.isPast;
  const isKnown = traffic.isKnown && mesh.isChecked && !isOutdated;
  const allClear = isKnown ? ["ok", "No problems detected"] : ["info", "Checking…"];
  const [tone, title] = number ? [severity, count(number, "problem")] : allClear;
  const { rate, errorRate } = total(traffic.calls.filter((call) => !call.isTcp));
  const monitored = mesh.services.filter((each) => each.status !== "unknown");
  const share = (rows, counts) => [rows.filter(counts).length, muted(` / ${rows.length}`)];
  const rejecting = mesh.proxies.filter((each) => each.status === "rejecting").length;
  return h(
    "header.verdict",
    { class: tone },
    h("span.sign", icon(tone)),
    h(
      "div",
      h("h1", { "aria-live": "polite" }, title),
      muted(`in ${count(mesh.meshes.length, "mesh", "meshes")} and the control plane`),
    ),
    figures({
      "Services online": share(
        withCallStatus(monitored, callDiagnostics(mesh, traffic)),
        (each) => each.status === "online",
      ),
      "Proxies connected": share(mesh.proxies, isConnected),
      ...(rejecting && { "Rejecting config": h("span.error.toned", rejecting) }),
      ...(traffic.data?.proxies && { Requests: perSecond(rate), Errors: percent(errorRate, rate) }),
    }),
  );
}

/** What is wrong with the replicas. It is not in the log, so it has no past. */
function clusterTroubles() {
  const cluster = poll("/cluster", {}, 3).data;
  if (!cluster) return [];
  const checks = (may("METADATA") && poll("/cluster/checks", {}, 60).data?.checks) || [];
  const trouble = (severity, code, name, message, remedy) => ({
    severity,
    code,
    type: "Replica",
    name,
    message,
    remedy,
  });
  const lost = cluster.members.filter((each) => !each.connected && each.role !== "removed");
  const failed = checks.filter(({ name, status }) => status !== "ok" && (name === "certificates" || name === "disk"));
  return [
    !cluster.hasQuorum &&
    trouble("error", "no-quorum", cluster.id, "has no quorum: writes are unavailable", "start more voters"),
    ...lost.map(({ id }) =>
      trouble("warning", "replica-lost", id, "is not reachable", "check its process and the network")
    ),
    ...failed.map(({ name, status, message }) => trouble(status, name, cluster.id, `reports: ${message}`)),
  ].filter(Boolean);
}

function certificates(mesh) {
  const holders = mesh.proxies.filter((each) => each.certificateExpires);
  const next = holders.sort((a, b) => (a.certificateExpires < b.certificateExpires ? -1 : 1)).slice(
    0,
    CERTIFICATES_SHOWN,
  );
  const list = h(
    "dl.facts",
    next.map((proxy) => h("div", h("dt", resourceLink(proxy)), h("dd", ago(proxy.certificateExpires)))),
  );
  const all = linkButton(href("proxies", { "proxies.sort": "Certificate expires" }), "All certificates");
  return card(
    "Certificates expiring soon",
    next.length ? list : empty("No proxy has a certificate."),
    next.length > 0 && all,
  );
}

function meshCard(mesh, { name, mtls, meshServices, resources }) {
  const ofKind = (type, one, many) =>
    resources[type] > 0 && link(href("resources", { kind: type }), count(resources[type], one, many));
  const features = Object.entries(FEATURES).map((
    [title, type],
  ) => [title, ofKind(type, "policy", "policies") || muted("no policy")]);
  const versions = (field) => {
    const groups = [...Map.groupBy(mesh.proxies, (proxy) => proxy[field])].filter(([version]) => version);
    return chips(
      groups.map(([version, all]) =>
        link(href("proxies", { proxies: `version:${version}` }), `${version} × ${all.length}`)
      ),
    );
  };
  const content = facts({
    mTLS: mtls || resources.MeshIdentity
      ? badge("ok", `on: ${mtls || "MeshIdentity"}`)
      : badge("warning", "off: traffic is not encrypted"),
    Identities: ofKind("MeshIdentity", "MeshIdentity", "MeshIdentities"),
    Trust: ofKind("MeshTrust", "MeshTrust"),
    ...Object.fromEntries(features),
    MeshServices: meshServices,
    Zones: mesh.links.length > 0 &&
      link(href("cluster"), `${mesh.links.filter((each) => each.connected).length} of ${mesh.links.length} connected`),
    "Runner versions": versions("version"),
    "Envoy versions": versions("envoyVersion"),
  });
  return card(`Mesh ${name}`, content, linkButton(hrefOf({ type: "Mesh", name }), "YAML"));
}

function meshTable({ meshes, allProxies }) {
  const connected = Map.groupBy(allProxies.values(), (proxy) => isConnected(proxy) && proxy.mesh);
  const content = table("meshes", meshes, {
    Mesh: { value: (each) => each.name, cell: ({ name }) => link(href("overview", { mesh: name }), name) },
    "Proxies connected": ({ name, resources }) => `${connected.get(name)?.length ?? 0} of ${resources.Dataplane ?? 0}`,
  });
  return card("All meshes", content);
}
