/** Resources to start from. */
import { call } from "../core/api.js";
import { toYaml } from "../core/format.js";

const EXAMPLES = {
  Timeout: ({ to }) => ["MeshTimeout", to({ default: { http: { requestTimeout: "5s" } } })],
  Retries: ({ to }) => ["MeshRetry", to({ default: { http: { numRetries: 3 } } })],
  "Circuit breaker": ({ to }) => ["MeshCircuitBreaker", to({ default: { connectionLimits: { maxRequests: 100 } } })],
  "Traffic split": ({ to, service, port }) => {
    const backend = (name, weight) => ({ kind: "MeshService", name, ...(port && { port }), weight });
    const backendRefs = [backend(service, 90), backend(`${service}-v2`, 10)];
    const rule = { matches: [{ path: { type: "PathPrefix", value: "/" } }], default: { backendRefs } };
    return ["MeshHTTPRoute", to({ rules: [rule] })];
  },
  "Traffic permission": ({ inbound, mesh }) => {
    const allow = [{ spiffeID: { type: "Exact", value: `spiffe://${mesh}/web` } }];
    return ["MeshTrafficPermission", inbound({ allow })];
  },
  "Rate limit": (
    { inbound },
  ) => ["MeshRateLimit", inbound({ local: { http: { requestRate: { num: 100, interval: "1s" } } } })],
};

const SUGGESTED = "Permissions from observed traffic";

export const EXAMPLE_TITLES = [...Object.keys(EXAMPLES), SUGGESTED];

/** The YAML of an example for a mesh of model/mesh.js; "" for an unknown title. */
export async function example(title, mesh) {
  if (title === SUGGESTED) return await suggestedPermissions(mesh.name);
  if (!EXAMPLE_TITLES.includes(title)) return "";
  const found = mesh.services.find((service) => service.role === "service");
  const { name: service = "backend", type: declared } = found ?? {};
  const destination = declared ? { labels: { "kuma.io/display-name": service } } : { name: service };
  const to = (rule) => ({
    targetRef: { kind: "Mesh" },
    to: [{ targetRef: { kind: "MeshService", ...destination }, ...rule }],
  });
  const inbound = (values) => ({
    targetRef: { kind: "Dataplane", labels: { app: service } },
    rules: [{ default: values }],
  });
  const port = found ? await firstPort(found) : 80;
  const [type, spec] = EXAMPLES[title]({ to, inbound, service, port, mesh: mesh.name });
  return `${toYaml({ type, mesh: mesh.name, name: "example", spec })}\n`;
}

/** The first port of a MeshService. A service by tags has none: a port in its backendRef would match nothing. */
async function firstPort({ type, mesh, resource }) {
  if (type !== "MeshService") return undefined;
  const { spec } = await call(`/meshes/${encodeURIComponent(mesh)}/meshservices/${encodeURIComponent(resource)}`);
  return spec.ports?.[0]?.port;
}

async function suggestedPermissions(mesh) {
  const { items, notes, warnings } = await call("/traffic/suggestions", { type: "permissions", mesh });
  const comments = [...warnings, ...notes].map((note) => `# ${note.replace(/\s/g, " ")}\n`);
  return `${comments.join("")}${items.map(toYaml).join("\n---\n")}\n`;
}
