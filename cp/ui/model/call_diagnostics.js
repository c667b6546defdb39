/** The diagnostics of `GET /traffic`, joined with the services and calls of the page. */
import { local } from "../core/data.js";
import { severityOf } from "./mesh.js";
import { serviceName } from "./traffic.js";

// Callers and destinations report at different moments, so denials are shown only if they last.
const DENIALS_LAST_MS = 6000;

/** Each has the service `to` that it affects, and those of failing calls their `call`. traffic: of model/traffic.js. */
export function callDiagnostics(mesh, traffic) {
  const keyOf = (...parts) => parts.join(" ");
  const calls = new Map();
  for (const call of [...traffic.calls, ...traffic.elsewhere]) {
    for (const { mesh, source, destination: to } of call.edges) {
      calls.set(keyOf(mesh, source.name, to.mesh, serviceName(to), to.zone), call);
    }
  }
  const joined = new Map(); // several responses can have the same diagnostic
  for (const each of traffic.diagnostics) {
    const call = calls.get(keyOf(each.callerMesh, each.caller, each.mesh, each.name, each.zone));
    const isSubject = (service) => ["mesh", "name", "zone"].every((field) => service[field] === each[field]);
    const to = each.caller ? call?.to : mesh.services.find(isSubject);
    const id = call?.id ?? to?.id;
    if (!to || joined.has(id)) continue;
    if (call) joined.set(id, { ...each, mesh: each.callerMesh, call, to });
    else if (traffic.covers(to) && hasLasted(id)) joined.set(id, { ...each, to });
  }
  return [...joined.values()];
}

function hasLasted(id) {
  return Date.now() - local(`denials ${id}`, { since: Date.now() }).since > DENIALS_LAST_MS;
}

/** Services with the status that these diagnostics give them: one whose calls fail is not "online". */
export function withCallStatus(services, diagnostics) {
  const hits = Map.groupBy(diagnostics, ({ to }) => to.id);
  return services.map((service) => {
    const status = { error: "failing", warning: "degraded" }[severityOf(hits.get(service.id) ?? [])];
    return status && service.status !== "offline" ? { ...service, status } : service;
  });
}
