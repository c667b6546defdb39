/** The selected mesh at the page's moment: its services, proxies and troubles, from `GET /topology`. */
import { call } from "../core/api.js";
import { cached, every, local, poll } from "../core/data.js";
import { live } from "../core/live.js";
import { route } from "../core/route.js";

const AGEING_S = 30; // certificates near their end without any commit
const HANDSHAKES_S = 5;
const IMPAIRED = ["expired", "refusing"]; // statuses of proxies that the page adds to those of the API

const keyOf = ({ type, mesh, name }) => `${type} ${mesh} ${name}`;

/**
 * The result whose data every view gets: the topology, with `services` and `proxies` of the mesh `name` only.
 * Each service also has an `id`, its proxies as `members`, and the `troubles` of itself and of them.
 * `isChecked`: whether the troubles include those that only Envoy's counters show.
 */
export function currentMesh() {
  const { at, mesh } = route.params;
  const version = at ?? `${live.epoch} ${live.index} ${every(AGEING_S)}`;
  const result = cached("topology", version, (former) => loadTopology(former, at));
  const sample = at ? { data: { items: [] } } : poll("/troubles/handshakes", {}, HANDSHAKES_S);
  const refusals = sample.data?.items ?? (sample.error && []);
  const [memo, selection] = [local("mesh"), JSON.stringify([mesh, refusals])];
  if (memo.topology !== result.data || memo.selection !== selection) {
    const data = result.data && select(withRefusals(result.data, refusals), mesh);
    Object.assign(memo, { topology: result.data, selection, data });
  }
  return { ...result, data: memo.data };
}

/** The topology with more troubles. refusals: of the proxies that turn away clients, if that is known yet. */
function withRefusals(topology, refusals) {
  const { total, items } = topology.troubles;
  const more = (refusals ?? []).filter((each) => topology.allProxies.has(keyOf(each)));
  const troubles = { total: total + more.length, items: [...more, ...items] };
  const allProxies = more.length ? new Map(topology.allProxies) : topology.allProxies;
  for (const key of more.map(keyOf)) {
    if (allProxies.get(key).status === "online") allProxies.set(key, { ...allProxies.get(key), status: "refusing" });
  }
  return { ...topology, troubles, allProxies, isChecked: Boolean(refusals) };
}

/** Load the topology; of the proxies only those that changed since the former one. */
async function loadTopology(former, at) {
  const { epoch, index } = live;
  const since = former?.epoch === epoch && (former.isPast || !at) ? former.index : null;
  const topology = await call("/topology", at ? { at, since } : { index, since });
  const allProxies = new Map(topology.since === null ? [] : former.allProxies);
  for (const [type, mesh, name] of topology.removed) allProxies.delete(keyOf({ type, mesh, name }));
  for (const proxy of topology.proxies) allProxies.set(keyOf(proxy), proxy);
  for (const trouble of topology.troubles.items.filter(({ code }) => code === "certificate-expired")) {
    const proxy = allProxies.get(keyOf(trouble)); // its row does not depend on the time
    if (proxy.status === "online") allProxies.set(keyOf(proxy), { ...proxy, status: "expired" });
  }
  return { ...topology, epoch, allProxies, isPast: Boolean(at) };
}

function select(topology, wanted) {
  const names = topology.meshes.map((each) => each.name);
  const name = wanted ?? (names.includes("default") ? "default" : (names[0] ?? "default"));
  /** @type {Map<string, any[]>} */
  const troubles = Map.groupBy(topology.troubles.items, keyOf);
  const troublesOf = (subject) => troubles.get(keyOf(subject)) ?? [];
  const proxyNamed = (proxy, type = "Dataplane") =>
    topology.allProxies.get(keyOf({ type, mesh: type === "Dataplane" ? name : "", name: proxy }));
  const complete = (service) => {
    const members = service.proxies.map((each) => proxyNamed(each));
    const own = troublesOf({ ...service, type: "Service" }).filter((each) => each.zone === service.zone);
    const id = `${service.name}@${service.zone}`;
    const isImpaired = service.status === "online" && members.some((each) => IMPAIRED.includes(each.status));
    const status = isImpaired ? "degraded" : service.status;
    return { ...service, id, members, status, troubles: [...own, ...members.flatMap(troublesOf)] };
  };
  const services = topology.services.filter((each) => each.mesh === name).map(complete);
  const proxies = [...topology.allProxies.values()].filter((each) => each.mesh === name || !each.mesh);
  return { ...topology, name, services, proxies, proxyNamed, troublesOf };
}

/** The proxies of a service in all zones, the connected ones first. */
export function proxiesOf(mesh, name) {
  const members = mesh.services.filter((each) => each.name === name).flatMap((each) => each.members);
  return members.sort((a, b) => Number(a.status === "offline") - Number(b.status === "offline"));
}

/** The worst severity among troubles: "error", "warning", or "ok" if there are none. */
export function severityOf(troubles) {
  return ["error", "warning"].find((worst) => troubles.some((each) => each.severity === worst)) ?? "ok";
}
