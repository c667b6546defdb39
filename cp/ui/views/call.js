/**
 * The calls from one service to another: how they fare, why they fail, what changed before, and which policies apply.
 * Parameters: the services `from` and `to`; `sender` and `receiver`, the proxies to look at.
 */
import { read } from "../core/data.js";
import { h } from "../core/dom.js";
import { clock } from "../core/format.js";
import { route, setParams } from "../core/route.js";
import { trafficCard } from "../inspection/chart.js";
import { endpointTable } from "../inspection/endpoints.js";
import { failureReasons } from "../inspection/statistics.js";
import { permissions, policyValues } from "../inspection/values.js";
import { callDiagnostics } from "../model/call_diagnostics.js";
import { proxiesOf } from "../model/mesh.js";
import { healthOf, total, trafficAround } from "../model/traffic.js";
import { badge, card, columns, empty, heading, menu, muted, serviceLink } from "../parts/basics.js";
import { commitList, latestChanges } from "../parts/changes.js";
import { troubleList } from "../parts/troubles.js";

const STATES = { error: "Failing", warning: "Some errors", ok: "No server errors", idle: "No traffic" };

export function view(mesh) {
  const { from, to } = route.params;
  const traffic = trafficAround(mesh, to);
  const edges = traffic.calls.filter((call) => call.from.name === from && call.to.name === to).flatMap((call) =>
    call.edges
  );
  const sums = { ...total(edges), to: edges[0]?.to };
  const [sender, senderMenu] = chosenProxy(mesh, from, "sender");
  const [receiver, receiverMenu] = chosenProxy(mesh, to, "receiver");
  const title = [
    serviceLink({ name: from }),
    " → ",
    serviceLink({ name: to }),
    " ",
    traffic.data && badge(healthOf(sums), STATES[healthOf(sums)]),
  ];
  const troubles = mesh.services.filter(({ name }) => name === from || name === to).flatMap((each) => each.troubles);
  const reasons = [sender && failureReasons(sender, traffic.service), receiver && failureReasons(receiver)];
  const values = sender && traffic.isKnown && policyValues(sender, { params: destinationOf(mesh, to, edges[0]) });
  return [
    heading(title, "Failed attempts are counted even if a retry succeeded.", senderMenu, receiverMenu),
    troubleList([...callDiagnostics(mesh, traffic).filter((each) => !each.call), ...troubles], mesh.name),
    columns(trafficCard(mesh, traffic, edges), changes(mesh, sums)),
    columns(
      card("Failure reasons", sender || receiver ? reasons : empty("No proxies to query.")),
      sender && card("Endpoints", endpointTable(sender, traffic.service, proxiesOf(mesh, to))),
    ),
    values && card("Effective policies", values, muted("Expand a value to see its source")),
    receiver && card(`Clients allowed to call ${to}`, permissions(mesh, receiver)),
  ];
}

/** `[proxy, menu]`: the proxy of a service that a parameter selects, and the menu for it if there is a choice. */
function chosenProxy(mesh, service, param) {
  const proxies = proxiesOf(mesh, service);
  const proxy = proxies.find((each) => each.name === route.params[param]) ?? proxies[0];
  const options = proxies.map(({ name }) => [name, `${param}: ${name}`]);
  return [proxy, proxies.length > 1 && menu(param, options, proxy.name, (name) => setParams({ [param]: name }))];
}

/** The parameters of `_values`. Policies apply differently to a tag and to a resource; the traffic tells which it is. */
function destinationOf(mesh, name, edge) {
  const service = edge?.to ?? mesh.services.find((each) => each.name === name);
  if (!service?.type || edge?.destination.kind === "Service") return { to: edge?.destination.name ?? name };
  return { to: service.resource, toType: service.type, port: edge?.destination.port };
}

/** The errors began within one load report, from errorsSince to errorsBy. Later changes are listed apart. */
function changes(mesh, { errorsSince, errorsBy }) {
  const params = { mesh: mesh.name, automatic: false, size: 3 };
  if (!errorsBy || mesh.isPast) return card("Recent changes", latestChanges(params));
  const later = read("/history/commits", params).data?.items.filter(({ time }) => new Date(time) > new Date(errorsBy));
  return card(
    "Changes before the errors began",
    [latestChanges({ ...params, at: errorsBy }), later?.length > 0 && [h("h3", "Later changes"), commitList(later)]],
    muted(`errors began between ${clock(errorsSince)} and ${clock(errorsBy)}`),
  );
}
