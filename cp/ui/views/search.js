/** Services, resources and proxies in one table. Parameter: `found`, its filter. */
import { read } from "../core/data.js";
import { card, heading, loaded, resourceLink, statusBadge } from "../parts/basics.js";
import { table } from "../parts/table.js";

const COLUMNS = {
  Name: { value: (row) => row.name, cell: resourceLink },
  Kind: (row) => row.type,
  Mesh: (row) => row.mesh,
  Status: { value: (row) => row.status, cell: (row) => row.status && statusBadge(row) },
  Address: (row) => row.address,
};

export function view(mesh) {
  const services = mesh.services.map((service) => ({ ...service, type: "Service" }));
  const options = { hint: "Filter", words: (row) => row.tags ?? row.refersTo ?? [] };
  const results = ({ items }) => table("found", [...services, ...items, ...mesh.allProxies.values()], COLUMNS, options);
  return [
    heading("Search", "Services and resources of this mesh, and the proxies of all meshes."),
    card("Results", loaded(read("/_inventory", { mesh: mesh.name }), results)),
  ];
}
