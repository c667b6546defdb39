/** All proxies of the mesh, with the ingresses and egresses of zones. */
import { proxyTable } from "../inspection/lists.js";
import { card, heading } from "../parts/basics.js";

export function view(mesh) {
  return [
    heading(
      "Proxies",
      "Sidecars, gateways and zone proxies, unhealthy ones first. Versions that differ from the majority are highlighted.",
    ),
    card("All proxies", proxyTable(mesh.proxies, { hint: "Name, address, tag=value, status:offline" })),
  ];
}
