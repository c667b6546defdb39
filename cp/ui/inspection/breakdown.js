/** Traffic taken apart: by the reason of failure, by version and by instance. */
import { h } from "../core/dom.js";
import { percent, perSecond, sentence } from "../core/format.js";
import { shares } from "../model/traffic.js";
import { badge, card, empty, muted, resourceLink } from "../parts/basics.js";
import { table } from "../parts/table.js";
import { TRAFFIC_COLUMNS } from "./lists.js";

const REASONS_SHOWN = 12;

/** Why the calls on some edges fail, and why attempts were retried; the most frequent first. */
export function failureCard(edges) {
  const all = edges.flatMap((
    { failures = [], retried = [] },
  ) => [...failures, ...retried.map((failure) => ({ ...failure, isRetried: true }))]);
  const groups = Map.groupBy(
    all,
    ({ message, status, instance, isRetried }) => [message, status, instance, isRetried].join(),
  );
  const reasons = [...groups.values()].map((same) => ({
    ...same[0],
    rate: same.reduce((sum, failure) => sum + failure.rate, 0),
  }));
  const item = ({ message, rate, status, instance, via, version, policy, isRetried }) =>
    h(
      "li",
      h("strong", perSecond(rate)),
      h(
        "p",
        sentence(message),
        instance &&
          [" Instance: ", resourceLink({ type: via ?? "Dataplane", name: instance }), version && ` (${version})`, "."],
        policy && [" See ", resourceLink({ type: "MeshTrafficPermission", name: policy }), "."],
      ),
      isRetried ? badge("warning", "retried") : badge("error", status || "failed"),
    );
  const shown = reasons.sort((a, b) => b.rate - a.rate).slice(0, REASONS_SHOWN);
  const hasTraffic = edges.some((edge) => edge.rate);
  const none = edges.some((edge) => edge.errorRate)
    ? "No reason was reported."
    : hasTraffic
    ? "No call is failing."
    : "No calls are reported.";
  return card("Failure reasons", shown.length ? h("ul.reasons", shown.map(item)) : empty(none));
}

const SHARE = { value: (row) => row.share, cell: (row) => percent(row.share, 1), isNumber: true };

/** The card with the share of each version; nothing if the traffic names none. */
export function versionCard(edges) {
  const rows = shares(edges, "versions");
  return rows.length > 0 &&
    card("Versions", table("versions", rows, { Version: (row) => row.name, Share: SHARE, ...TRAFFIC_COLUMNS }));
}

/** The card with what each instance of a service received. */
export function instanceCard(inbounds) {
  const rows = shares(inbounds, "instances");
  const name = { value: (row) => row.name, cell: (row) => resourceLink({ type: "Dataplane", name: row.name }) };
  return rows.length > 0 &&
    card(
      "Instances",
      table("instances", rows, { Instance: name, Share: SHARE, ...TRAFFIC_COLUMNS }),
      muted("from all callers"),
    );
}
