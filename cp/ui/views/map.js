/** The map, and all calls as a table. Parameter: `focus`, a part of the name of a service or zone. */
import { route } from "../core/route.js";
import { callTable } from "../inspection/lists.js";
import { meshMap } from "../map/drawing.js";
import { trafficOf } from "../model/traffic.js";
import { card, filterField, heading } from "../parts/basics.js";

const SERVICES_MAX = 40;

export function view(mesh) {
  const traffic = trafficOf(mesh);
  const part = (route.params.focus ?? "").trim().toLowerCase();
  const focus = ({ name, zone }) => `${name} ${zone}`.toLowerCase().includes(part);
  const calls = traffic.calls.filter(({ from, to }) => focus(from) || focus(to));
  return [
    heading("Map", "Service traffic as reported by the proxies. Select a service or a call for details."),
    card(
      "Services",
      meshMap(mesh, traffic, { focus, limit: SERVICES_MAX }),
      filterField("focus", "Focus on a service or zone"),
    ),
    card("Calls", callTable("calls", calls, "No calls in the last hour.")),
  ];
}
