/** The first view: what is broken, then the map, the latest changes, and the state of the mesh. */
import { may, poll } from "../core/data.js";
import { h } from "../core/dom.js";
import { count, percent, perSecond } from "../core/format.js";
import { href } from "../core/route.js";
import { unseenNotices } from "../inspection/lists.js";
import { meshMap } from "../map/map.js";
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
  toneOf,
} from "../parts/basics.js";
import { latestChanges } from "../parts/changes.js";
import { guardCard } from "../parts/guards.js";
import { rolloutButton, rolloutCard } from "../parts/rollouts.js";
import { table } from "../parts/table.js";
import { problemList } from "../parts/problems.js";

const CERTIFICATES_SHOWN = 5;
const LIFETIME_LEFT_MIN = 0.15; // as in mesh/analysis/proxy_state.py
const FEATURES = {
  Permissions: "MeshTrafficPermission",
  Metrics: "MeshMetric",
  "Access logs": "MeshAccessLog",
  Traces: "MeshTrace",
};

const isConnected = (proxy) => proxy.status !== "offline";

export function view(mesh) {
  const traffic = trafficOf(mesh);
  const ofReplicas = mesh.isPast ? [] : clusterProblems();
  const settings = mesh.meshes.find((known) => known.name === mesh.name);
  return [
    verdict(mesh, traffic, ofReplicas),
    problemList([...ofReplicas, ...mesh.diagnosis.items], mesh.name),
    guardCard(mesh),
    rolloutCard(mesh),
    card("Map", [meshMap(mesh, traffic), unseenNotices(traffic.calls)], linkButton(href("map"), "All traffic")),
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

/** The headline: the status of `GET /problems`. It is green only if that is current, and says that all is well. */
function verdict(mesh, traffic, ofReplicas) {
  const { diagnosis, doubt } = mesh;
  const severity = severityOf([{ severity: diagnosis.status }, ...ofReplicas, { severity: doubt && "unknown" }]);
  const silenced = diagnosis.items.filter((problem) => problem.silence).length;
  const calm = silenced ? count(silenced, "silenced problem") : "No problems detected";
  const titles = { ok: calm, unknown: "Health is unknown" };
  const title = titles[severity] ?? count(diagnosis.total + ofReplicas.length, "problem");
  const scope = `in ${count(mesh.meshes.length, "mesh", "meshes")} and the control plane`;
  const { rate, errorRate } = total(traffic.calls.filter((call) => !call.isTcp));
  const unseen = traffic.calls.filter((call) => call.isTcp && (call.rate || call.active)).length;
  const monitored = mesh.services.filter((service) => service.status !== "unknown");
  const share = (rows, counts) => [rows.filter(counts).length, muted(` / ${rows.length}`)];
  const rejecting = mesh.proxies.filter((proxy) => proxy.status === "rejecting").length;
  return h(
    "header.verdict",
    { class: toneOf(severity) },
    h("span.sign", icon(severity)),
    h(
      "div",
      h("h1", { "aria-live": "polite" }, title),
      muted(doubt || scope),
    ),
    figures({
      "Services healthy": share(monitored, (service) => service.status === "online"),
      "Proxies connected": share(mesh.proxies, isConnected),
      ...(rejecting && { "Rejecting config": h("span.error.toned", rejecting) }),
      ...(traffic.calls.length > 0 && {
        Requests: !rate && unseen ? "not seen" : perSecond(rate),
        Errors: rate ? percent(errorRate, rate) : "–",
      }),
      ...(unseen > 0 && { "TCP calls": unseen }),
    }),
  );
}

/** What is wrong with the replicas. It is not in the log, so it has no past. */
function clusterProblems() {
  const cluster = poll("/cluster", {}, 3).data;
  if (!cluster) return [];
  const checks = (may("METADATA") && poll("/cluster/checks", {}, 60).data?.checks) || [];
  const problem = (severity, code, name, message, remedy) => ({
    severity,
    code,
    type: "Replica",
    name,
    message,
    remedy,
  });
  const lost = cluster.members.filter((member) => !member.connected && member.role !== "removed");
  const failed = checks.filter(({ name, status }) => status !== "ok" && (name === "certificates" || name === "disk"));
  return [
    !cluster.hasQuorum &&
    problem("error", "no-quorum", cluster.id, "has no quorum: writes are unavailable", "start more voters"),
    ...lost.map(({ id }) =>
      problem("warning", "replica-lost", id, "is not reachable", "check its process and the network")
    ),
    ...failed.map(({ name, status, message }) => problem(status, name, cluster.id, `reports: ${message}`)),
  ].filter(Boolean);
}

/** Whether a certificate was not renewed in time. */
function isOverdue(proxy, mesh) {
  const issued = Date.parse(proxy.certificateIssued);
  const expires = Date.parse(proxy.certificateExpires);
  const now = Date.parse(mesh.diagnosis.time ?? mesh.time);
  return expires - now < LIFETIME_LEFT_MIN * (expires - issued) || expires < now;
}

function certificates(mesh) {
  const holders = mesh.proxies.filter((proxy) => proxy.certificateExpires);
  const next = holders
    .filter((proxy) => isOverdue(proxy, mesh))
    .sort((a, b) => (a.certificateExpires < b.certificateExpires ? -1 : 1))
    .slice(0, CERTIFICATES_SHOWN);
  const list = h(
    "dl.facts",
    next.map((proxy) => h("div", h("dt", resourceLink(proxy)), h("dd", ago(proxy.certificateExpires)))),
  );
  const all = linkButton(href("proxies", { "proxies.sort": "Certificate expires" }), "All certificates");
  return card(
    "Certificates expiring soon",
    next.length ? list : empty(holders.length ? "None: all are renewed in time." : "No proxy has a certificate."),
    holders.length > 0 && all,
  );
}

function meshCard(mesh, { name, issuer, permissive, meshServices, resources }) {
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
  const enabled = permissive
    ? badge("warning", `permissive: ${issuer}, but some ports also accept plaintext`)
    : badge("ok", `on: ${issuer}`);
  const content = facts({
    mTLS: issuer ? enabled : badge("warning", "off: traffic is not encrypted"),
    Identities: ofKind("MeshIdentity", "MeshIdentity", "MeshIdentities"),
    Trust: ofKind("MeshTrust", "MeshTrust"),
    ...Object.fromEntries(features),
    MeshServices: meshServices,
    Zones: mesh.links.length > 0 &&
      link(
        href("cluster"),
        `${mesh.links.filter((zoneLink) => zoneLink.connected).length} of ${mesh.links.length} connected`,
      ),
    "Runner versions": versions("version"),
    "Envoy versions": versions("envoyVersion"),
  });
  const rotate = Boolean(issuer) && rolloutButton(mesh);
  return card(`Mesh ${name}`, content, rotate, linkButton(hrefOf({ type: "Mesh", name }), "YAML"));
}

function meshTable({ meshes, allProxies }) {
  const connected = Map.groupBy(allProxies.values(), (proxy) => isConnected(proxy) && proxy.mesh);
  const content = table("meshes", meshes, {
    Mesh: { value: (row) => row.name, cell: ({ name }) => link(href("overview", { mesh: name }), name) },
    "Proxies connected": ({ name, resources }) => `${connected.get(name)?.length ?? 0} of ${resources.Dataplane ?? 0}`,
  });
  return card("All meshes", content);
}
