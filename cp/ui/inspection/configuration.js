/** The configuration that the control plane derives for a proxy. Each value opens to its `_explain`. */
import { poll, read } from "../core/data.js";
import { h } from "../core/dom.js";
import { clock, count, leaves, pathText, toYaml } from "../core/format.js";
import { route, setParams } from "../core/route.js";
import { proxyPath } from "../model/kinds.js";
import { card, empty, filterField, loaded, menu, muted, resourceLink } from "../parts/basics.js";
import { byline, fieldChanges } from "../parts/changes.js";
import { explained } from "./values.js";

const VALUES_MAX = 300;
const flattened = new WeakMap(); // response -> its values

/** The last part of a type URL. */
export const typeName = (url) => url.split(".").at(-1);

/** The card with all values or, with the parameter `before`, with those that differ from that log index. */
export function configurationCard(proxy) {
  const path = `${proxyPath(proxy)}/_config`;
  const { before = "" } = route.params;
  const commits = read("/history/commits", { mesh: proxy.mesh, automatic: false, size: 10 }).data?.items ?? [];
  const moments = commits.map(({ index, time, results }) => [index - 1, `Before ${results[0].name}, ${clock(time)}`]);
  const compare = menu("Compare", [["", "Compare with…"], ...moments], before, (value) => setParams({ before: value }));
  const content = (now) =>
    before ? loaded(poll(path, { at: before }), (then) => differences(then, now)) : valueList(proxy, valuesOf(now));
  return card("Derived configuration", loaded(read(path), content), compare);
}

function valuesOf(response) {
  if (!flattened.has(response)) {
    const values = leaves(response.xds)
      .filter(([steps]) => steps.length > 2)
      .map(([[type, resource, ...steps], value]) => {
        const [title, path] = [`${typeName(type)} ${resource}`, pathText(steps)];
        return { id: `${title} ${path}`, title, type, resource, steps, path, value };
      });
    flattened.set(response, values);
  }
  return flattened.get(response);
}

function valueList(proxy, values) {
  const words = (route.params.values ?? "").toLowerCase().split(/\s+/);
  const found = values.filter(({ id, value }) => words.every((word) => `${id} ${value}`.toLowerCase().includes(word)));
  const line = (entry) => explained(entry.id, entry, () => explanation(proxy, entry));
  const resources = Map.groupBy(found.slice(0, VALUES_MAX), (entry) => entry.title);
  const number = count(found.length, "value") +
    (found.length > VALUES_MAX ? `, showing the first ${VALUES_MAX}` : "");
  return [
    h("div.toolbar", filterField("values", "Filter, e.g. backend timeout"), muted(number)),
    [...resources].map(([title, own]) => h("div.values.wide", { key: title }, h("h3", title), own.map(line))),
  ];
}

function explanation(proxy, { type, resource, steps }) {
  const pointer = steps.map((step) => `/${String(step).replaceAll("~", "~0").replaceAll("/", "~1")}`).join("");
  const cause = (source) => {
    const without = source.without === null ? "absent" : h("code", toYaml(source.without));
    const author = source.event && [". Written by ", byline(source.event)];
    return h(
      "p",
      `From ${source.type} `,
      resourceLink(source),
      ` ${source.rules.join(", ")}; without it: `,
      without,
      author,
    );
  };
  return loaded(read(`${proxyPath(proxy)}/_explain`, { type, resource, path: pointer }), ({ from, passedOver }) => [
    from.length ? from.map(cause) : h("p", "Default value. No resource sets it."),
    passedOver.map((policy) => h("p.muted", `Not from ${policy.type} `, resourceLink(policy), `: ${policy.reason}`)),
  ]);
}

function differences(...responses) {
  const [then, now] = responses.map((response) => new Map(valuesOf(response).map(({ id, value }) => [id, value])));
  const changes = [...new Set([...then.keys(), ...now.keys()])]
    .map((path) => ({ path, before: then.get(path), after: now.get(path) }))
    .filter(({ before, after }) => JSON.stringify(before) !== JSON.stringify(after))
    .map((change) => ({ ...change, op: !then.has(change.path) ? "add" : now.has(change.path) ? "replace" : "remove" }));
  if (!changes.length) return empty("No differences.");
  return [muted(count(changes.length, "difference")), fieldChanges(changes.slice(0, VALUES_MAX))];
}
