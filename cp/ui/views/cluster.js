/** The replicas of this control plane, their checks, and the links between zones and Global. */
import { config } from "../core/api.js";
import { may, poll } from "../core/data.js";
import { h } from "../core/dom.js";
import { count } from "../core/format.js";
import { timeColumn } from "../inspection/lists.js";
import { badge, card, facts, figures, heading, icon, loaded, muted, notice, resourceLink } from "../parts/basics.js";
import { table } from "../parts/table.js";

const POLL_S = 2;

export function view(mesh) {
  return [
    heading("Cluster and zones", "Raft members, as seen by the replica serving this page."),
    mesh.isPast && notice("info", "Replica status has no history, so the current status is shown."),
    card("Replicas", loaded(poll("/cluster", {}, POLL_S), replicas)),
    card(config.mode === "global" ? "Zones" : "Link to Global", linkTable(mesh.links)),
    may("METADATA") && card("Checks", loaded(poll("/cluster/checks", {}, 10), checkTable)),
  ];
}

function replicas(cluster) {
  const voters = cluster.members.filter((member) => !["observer", "removed"].includes(member.role));
  const reachable = voters.filter((voter) => voter.connected).length;
  const spare = Math.max(reachable - Math.floor(voters.length / 2) - 1, 0);
  const quorum = `Quorum: ${reachable} of ${count(voters.length, "voter")} reachable; failure tolerance: ${spare}.`;
  return [
    cluster.hasQuorum
      ? notice(spare ? "ok" : "warning", quorum)
      : notice("error", "No quorum: writes are unavailable. Proxies keep their configuration."),
    [cluster.readOnlyReason, cluster.staleReason].map((reason) => reason && notice("warning", reason)),
    figures({
      Leader: cluster.leader || "none",
      Term: cluster.term,
      Committed: cluster.commitIndex,
      Applied: cluster.appliedIndex,
    }),
    h("ul.replicas", cluster.members.map((member) => replica(member, cluster))),
  ];
}

function replica({ id, address, role, connected }, cluster) {
  const state = !connected ? ["error", "unreachable"] : id === cluster.leader ? ["info", "leader"] : ["ok", role];
  const indexes = poll("/cluster/progress", {}, POLL_S).data?.indexes ?? {};
  const lag = id in indexes
    ? count(Math.max(...Object.values(indexes)) - indexes[id], "entry", "entries")
    : muted("unknown");
  return h(
    "li",
    { key: id },
    h("h3", icon("cluster"), id, badge(...state), id === cluster.id && muted("this replica")),
    facts({ Address: address, Lag: lag }),
  );
}

function linkTable(links) {
  const state = (link) => (link.connected ? ["ok", "Connected"] : ["error", "Disconnected"]);
  const columns = {
    Zone: { value: (link) => link.zone, cell: (link) => resourceLink({ type: "Zone", name: link.zone }) },
    Status: { value: (link) => state(link)[1], cell: (link) => badge(...state(link)) },
    Since: timeColumn((link) => link.since),
    "Peer version": (link) => link.peerVersion,
    Lag: {
      value: (link) => link.lagEvents,
      cell: (link) => link.connected && count(link.lagEvents, "event"),
      isNumber: true,
    },
    "Not synced": { value: (link) => link.withheld + link.refused, isNumber: true },
    "Last error": (link) => link.lastError,
  };
  return table("zones", links, columns, {
    none: config.mode === "global" ? "No zone has connected yet." : "This zone has no global control plane.",
  });
}

function checkTable({ checks }) {
  const status = { value: (check) => check.status, cell: (check) => badge(check.status, check.status) };
  return table("checks", checks, { Check: (check) => check.name, Status: status, Result: (check) => check.message });
}
