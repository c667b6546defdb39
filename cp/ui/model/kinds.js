/** The kinds of resources, and their paths in the API. */
import { call, pathOf } from "../core/api.js";
import { cached } from "../core/data.js";

const PROXY_PATHS = { Dataplane: "dataplanes", ZoneIngress: "zoneingresses", ZoneEgress: "zoneegresses" };

export const isProxyKind = (type) => Object.hasOwn(PROXY_PATHS, type);

/** The result with a Map from the name of each kind to its item of `GET /_resources`. */
export function kinds() {
  return cached("kinds", 0, async () => {
    const { resources, raftmesh } = await call("/_resources");
    return new Map([...resources, ...raftmesh.resources].map((kind) => [kind.name, kind]));
  });
}

/** The path of a resource; `mesh` counts only for kinds that have one. */
export function resourcePath(kind, mesh, name) {
  return kind.scope === "Mesh" ? pathOf("meshes", mesh, kind.path, name) : pathOf(kind.path, name);
}

/** The path of a proxy of the topology. */
export function proxyPath({ type, mesh, name }) {
  return resourcePath({ scope: mesh ? "Mesh" : "Global", path: PROXY_PATHS[type] }, mesh, name);
}

/** A resource without the fields that the control plane writes. */
export function authored(resource) {
  const generated = ["creationTime", "modificationTime", "kri", "status"];
  return Object.fromEntries(Object.entries(resource).filter(([name]) => !generated.includes(name)));
}

/** A targetRef in one line, with its labels and tags. */
export function targetText({ kind, name, sectionName, labels, tags, proxyTypes = [] }) {
  const pairs = Object.entries({ ...labels, ...tags }).map(([key, value]) => `${key}=${value}`);
  return [kind, name, ...pairs, sectionName, ...proxyTypes].filter(Boolean).join(" ");
}
