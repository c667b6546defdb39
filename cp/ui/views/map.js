/** The map, and all calls as a table. Parameters: `focus`, a part of a name; `only`, to focus on problems. */
import { h } from "../core/dom.js";
import { here, route } from "../core/route.js";
import { callTable } from "../inspection/lists.js";
import { meshMap } from "../map/map.js";
import { trafficOf } from "../model/traffic.js";
import { card, filterField } from "../parts/basics.js";

export function view(mesh) {
  const traffic = trafficOf(mesh);
  const [part, only] = [(route.params.focus ?? "").trim().toLowerCase(), route.params.only];
  const matches = ({ name, zone, problems }) =>
    `${name} ${zone}`.toLowerCase().includes(part) && (!only || problems.length > 0);
  const calls = traffic.calls.filter(({ from, to }) => matches(from) || matches(to));
  return [
    h("h1.unseen", "Map"),
    card(
      "Service map",
      meshMap(mesh, traffic, { focus: part || only ? matches : null, isMain: true }),
      filterField("focus", "Find a service or zone"),
      h("a.button", { href: here({ only: only ? null : "problems" }), "aria-current": Boolean(only) }, "Problems only"),
    ),
    card("Calls", callTable("calls", calls, "No calls in the last hour.")),
  ];
}
