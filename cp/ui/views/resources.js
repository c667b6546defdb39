/** The resources of the mesh and those of global scope. Parameter: `kind`. */
import { inventory } from "../inspection/inventory.js";
import { card, heading } from "../parts/basics.js";

const COLUMNS = { Scope: (row) => (row.mesh ? "mesh" : "global"), Zone: (row) => row.zone };

export function view(mesh) {
  return [
    heading("Resources", "All that you may read in this mesh and outside any mesh, except proxies."),
    card("All resources", inventory("resources", mesh, () => true, COLUMNS)),
  ];
}
