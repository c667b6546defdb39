/** The settings of this replica; first those that differ from their defaults. */
import { poll } from "../core/data.js";
import { h } from "../core/dom.js";
import { isNested } from "../core/format.js";
import { card, heading, loaded } from "../parts/basics.js";
import { table } from "../parts/table.js";

export function view() {
  const [now, defaults] = [poll("/config"), poll("/config/defaults")];
  const code = (field) => ({ value: (row) => row[field], cell: (row) => h("code", row[field]) });
  const columns = { Setting: code("name"), Value: code("value") };
  const cards = (rows) => [
    card(
      "Changed from the default",
      table("changed", rows.filter((row) => row.value !== row.usual), { ...columns, Default: code("usual") }),
    ),
    card("All settings", table("settings", rows, columns)),
  ];
  return [
    heading("Settings", "Effective settings of the replica serving this page. Secrets are omitted."),
    loaded(now, (values) => loaded(defaults, (usual) => cards(rowsOf(values, usual, "")))),
  ];
}

function rowsOf(section, defaults, prefix) {
  return Object.entries(section).flatMap(([name, value]) =>
    isNested(value) && !Array.isArray(value)
      ? rowsOf(value, defaults?.[name], `${prefix}${name}.`)
      : { name: prefix + name, value: JSON.stringify(value), usual: JSON.stringify(defaults?.[name]) }
  );
}
