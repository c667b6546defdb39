/** The streams in the insight of a proxy or zone, and what a proxy has rejected. */
import { read } from "../core/data.js";
import { h } from "../core/dom.js";
import { ago, badge, empty, loaded, muted } from "../parts/basics.js";
import { table } from "../parts/table.js";
import { typeName } from "./configuration.js";
import { timeColumn } from "./lists.js";

const INSIGHTS_MAX = 200;

/** The `subscriptions` of an insight, newest first, and the counters of the newest by type. */
export function streamTables(streams = []) {
  const counter = (name) => ({ value: (row) => Number(row[name] ?? 0), isNumber: true });
  const counters = {
    Sent: counter("responsesSent"),
    Acknowledged: counter("responsesAcknowledged"),
    Rejected: counter("responsesRejected"),
  };
  const rows = streams.toReversed().map((stream) => ({ ...stream, ...stream.status?.total }));
  const { stat, cds, eds, lds, rds } = rows[0]?.status ?? {};
  const types = Object.entries(stat ?? { Clusters: cds, Endpoints: eds, Listeners: lds, Routes: rds });
  const columns = {
    "Control plane": (row) => row.controlPlaneInstanceId ?? row.globalInstanceId,
    Connected: timeColumn((row) => row.connectTime),
    Disconnected: timeColumn((row) => row.disconnectTime),
  };
  const byType = types.filter(([, counts]) => counts).map(([name, counts]) => ({ name, ...counts }));
  return [
    table("streams", rows, { ...columns, ...counters }, { none: "No connections yet." }),
    byType.length > 0 && table("types", byType, { "Latest stream": (row) => row.name, ...counters }),
  ];
}

/** What a proxy rejects, and what it rejected according to the latest versions of its insight, in Envoy's words. */
export function rejectionLog(proxy) {
  const idOf = ({ type, name, version }) => `${type} ${name} ${version}`;
  const current = new Map(proxy.rejections.map((rejection) => [idOf(rejection), rejection]));
  const params = { type: `${proxy.type}Insight`, mesh: proxy.mesh, name: proxy.name, size: INSIGHTS_MAX };
  return loaded(read("/history", { ...params, total: false }), ({ items }) => {
    const all = new Map(current);
    for (const { time, resource } of items) {
      const rejections = resource?.subscriptions?.flatMap((stream) => stream.status?.rejections ?? []) ?? [];
      for (const rejection of rejections) all.set(idOf(rejection), { ...rejection, time }); // the oldest time stays
    }
    const item = ([id, { type, name, time, message }]) => {
      const state = current.has(id) ? badge("error", "rejected") : badge("idle", "past");
      return h("div", h("p", state, ` ${typeName(type)} ${name} `, muted(ago(time))), h("pre.quote", message));
    };
    return all.size ? [...all].map(item) : empty("Envoy has not rejected any configuration recently.");
  });
}
