/** The resources of the mesh and those of global scope. Parameter: `kind`. */
import { inventory } from "../inspection/inventory.js";
import { card, heading } from "../parts/basics.js";

const COLUMNS = { Scope: (row) => (row.mesh ? "mesh" : "global"), Zone: (row) => row.zone };

export function view(mesh) {
  return [
    heading("Resources", "All resources that you can read in this mesh and at global scope, except proxies."),
    card("All resources", inventory("resources", mesh, () => true, COLUMNS)),
  ];
}
