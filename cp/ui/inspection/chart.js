/** Traffic as figures, and as charts of the last hour with the changes that users made in it. */
import { read } from "../core/data.js";
import { h } from "../core/dom.js";
import { clock, milliseconds, percent, perSecond, relative } from "../core/format.js";
import { breakdown, PERCENTILES, total } from "../model/traffic.js";
import { card, figures, muted, notice } from "../parts/basics.js";
import { rateText } from "./lists.js";

const CLASS_TONES = { "1xx": "info", "2xx": "ok", "3xx": "info", "4xx": "warning" };
const STEPS_MIN = 15; // a young series is not squeezed into the right corner

/** The card for some edges or inbounds of `traffic`, which was read with `series`. */
export function trafficCard(mesh, traffic, edges) {
  return card("Traffic", [
    trafficFigures(total(edges)),
    statusClasses(edges),
    edges.length > 0 && charts(mesh, traffic.data.series, edges),
    traffic.notes.map((note) => notice("info", note)),
  ]);
}

/** Rate, errors and percentiles, of the sums of model/traffic.js. */
export function trafficFigures(sums) {
  const errors = h(
    "span",
    { class: sums.errorRate > 0 && "error toned" },
    sums.rate ? percent(sums.errorRate, sums.rate) : "–",
  );
  const latencies = sums.isTcp ? [] : PERCENTILES.map((name) => [name, milliseconds(sums[`${name}Ms`], sums.isBound)]);
  const retried = sums.retriedRate > 0 && { Retried: h("span.warning.toned", perSecond(sums.retriedRate)) };
  return figures({ Rate: rateText(sums), Errors: errors, ...retried, ...Object.fromEntries(latencies) });
}

/** The shares of the status classes as a bar, and those of the gRPC statuses; nothing without requests. */
export function statusClasses(edges) {
  const ratesOf = (field) =>
    breakdown(edges, field).map(([name, rates]) => ({ name, rate: rates.reduce((a, b) => a + b) })).filter(({ rate }) =>
      rate
    );
  const sum = (all) => all.reduce((result, { rate }) => result + rate, 0);
  const [classes, grpc] = [ratesOf("statuses"), ratesOf("grpcStatuses")];
  const entry = (tone, name, share) => h("span", { class: tone }, `${name} `, h("strong", share));
  const tone = (name) => CLASS_TONES[name] ?? "error";
  return classes.length > 0 && h(
    "div.classes",
    h(
      "div",
      classes.map(({ name, rate }) => h("span", { class: tone(name), style: { "flex-grow": rate / sum(classes) } })),
    ),
    h(
      "p",
      classes.map(({ name, rate }) =>
        entry(tone(name), name === "none" ? "no response" : name, percent(rate, sum(classes)))
      ),
      grpc.map(({ name, rate }) => entry(name === "OK" ? "ok" : "warning", `gRPC ${name}`, percent(rate, sum(grpc)))),
    ),
  );
}

function charts(mesh, { start, stepSeconds, length }, edges) {
  const commits = read("/history/commits", { mesh: mesh.name, automatic: false, size: 20 }).data?.items ?? [];
  const stepOf = (time) => Math.floor((Date.parse(time) - Date.parse(start)) / 1000 / stepSeconds);
  const changes = Map.groupBy(commits, (commit) => stepOf(commit.time));
  const sum = (name, n) => edges.reduce((result, edge) => result + (edge.series?.[name][n] ?? 0), 0);
  const all = Array.from({ length }, (_, n) => ({
    time: new Date(Date.parse(start) + n * stepSeconds * 1000).toISOString(),
    rate: sum("rate", n),
    errorRate: sum("errorRate", n),
    latencyMs: meanLatency(edges, n),
    changes: changes.get(n) ?? [],
  }));
  const first = all.findIndex((step) => step.rate);
  const steps = all.slice(Math.max(Math.min(first, length - STEPS_MIN), 0));
  return [rateChart(steps), steps.some((step) => step.latencyMs) && latencyChart(steps)];
}

/** The mean latency of several edges in step `n`, weighted by their rates; null if none was measured. */
function meanLatency(edges, n) {
  const timed = edges.map((edge) => edge.series).filter((series) => series?.latencyMs?.[n]);
  const rate = timed.reduce((sum, series) => sum + series.rate[n], 0);
  return rate ? timed.reduce((sum, series) => sum + series.rate[n] * series.latencyMs[n], 0) / rate : null;
}

function rateChart(steps) {
  const peak = Math.max(...steps.map((step) => step.rate));
  const bars = steps.map((step) => {
    const { rate, errorRate } = step;
    const text = `${perSecond(rate)}, ${percent(errorRate, rate)} errors`;
    return bar(step, text, { error: errorRate, info: rate - errorRate }, peak);
  });
  return chart(steps, bars, `Requests and errors, peak ${perSecond(peak)}`);
}

function latencyChart(steps) {
  const peak = Math.max(...steps.map((step) => step.latencyMs ?? 0));
  const bars = steps.map((step) => bar(step, milliseconds(step.latencyMs), { info: step.latencyMs ?? 0 }, peak));
  return chart(steps, bars, `Mean latency, peak ${milliseconds(peak)}`);
}

function chart(steps, bars, label) {
  const legend = steps.some((step) => step.changes.length) ? " · ◆ change" : "";
  return [
    h("div.chart", { role: "img", "aria-label": label }, bars),
    h("div.axis", muted(relative(steps[0].time)), muted(label + legend), muted("now")),
  ];
}

/** The stacked bar of a step. values: by tone, from top to bottom. peak: the value that fills the chart. */
function bar({ time, changes }, text, values, peak) {
  const changed = changes.map(({ actor, results: [first] }) => `${actor} ${first.outcome} ${first.type} ${first.name}`);
  const title = [`${clock(time)}: ${text}`, ...changed].join("\n");
  const part = ([tone, value]) => h("span", { class: tone, style: { height: `${(100 * value) / (peak || 1)}%` } });
  return h("div", { title, class: changes.length > 0 && "changed" }, Object.entries(values).map(part));
}
