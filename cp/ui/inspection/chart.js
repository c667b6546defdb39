/** Traffic as figures, and as a chart of the last hour with the changes that users made in it. */
import { read } from "../core/data.js";
import { h } from "../core/dom.js";
import { clock, percent, perSecond, relative } from "../core/format.js";
import { total } from "../model/traffic.js";
import { card, figures, muted, notice } from "../parts/basics.js";
import { latencyText, rateText } from "./lists.js";

const STEPS_MIN = 15; // a young series is not squeezed into the right corner

/** The card for some edges or inbounds of `traffic`, which was read with `series`. */
export function trafficCard(mesh, traffic, edges) {
  const sums = total(edges);
  const errors = h("span", { class: sums.errorRate > 0 && "error toned" }, percent(sums.errorRate, sums.rate));
  return card("Traffic", [
    figures({ Rate: rateText(sums), Errors: errors, "Mean latency": latencyText(sums) }),
    edges.length > 0 && chart(mesh, traffic.data.series, edges),
    traffic.notes.map((note) => notice("info", note)),
  ]);
}

function chart(mesh, { start, stepSeconds, length }, edges) {
  const commits = read("/history/commits", { mesh: mesh.name, automatic: false, size: 20 }).data?.items ?? [];
  const stepOf = (time) => Math.floor((Date.parse(time) - Date.parse(start)) / 1000 / stepSeconds);
  const changes = Map.groupBy(commits, (commit) => stepOf(commit.time));
  const sum = (name, n) => edges.reduce((result, edge) => result + (edge.series?.[name][n] ?? 0), 0);
  const all = Array.from({ length }, (_, n) => ({
    time: new Date(Date.parse(start) + n * stepSeconds * 1000).toISOString(),
    rate: sum("rate", n),
    errorRate: sum("errorRate", n),
    changes: changes.get(n) ?? [],
  }));
  const first = all.findIndex((step) => step.rate);
  const steps = all.slice(Math.max(Math.min(first, length - STEPS_MIN), 0));
  const peak = Math.max(...steps.map((step) => step.rate));
  const label = `Requests and errors, at most ${perSecond(peak)}`;
  return [
    h("div.chart", { role: "img", "aria-label": label }, steps.map((step) => bar(step, peak))),
    h(
      "div.axis",
      muted(relative(steps[0].time)),
      muted(`peak ${perSecond(peak)} · ◆ configuration change`),
      muted("now"),
    ),
  ];
}

function bar({ time, rate, errorRate, changes }, peak) {
  const changed = changes.map(({ actor, results: [first] }) => `${actor} ${first.outcome} ${first.type} ${first.name}`);
  const title = [`${clock(time)}: ${perSecond(rate)}, ${percent(errorRate, rate)} errors`, ...changed].join("\n");
  const part = (tone, value) => h("span", { class: tone, style: { height: `${(100 * value) / (peak || 1)}%` } });
  return h(
    "div",
    { title, class: changes.length > 0 && "changed" },
    part("error", errorRate),
    part("info", rate - errorRate),
  );
}
