/**
 * What may be typed at the cursor, by the JSON Schema of the document's kind. Pure.
 * It goes by indentation and parses no YAML, so nothing is completed inside `{…}`.
 */
import { pathText } from "../core/format.js";
import { kindOf, outline } from "./outline.js";

/**
 * `{typed, items: [{label, hint, text}]}`; the `text` of an item replaces `typed`, which precedes the cursor.
 * known: `{kinds, meshes, services}`, lists of names, and `schemaOf(kind)`, which may return undefined.
 */
export function completions(text, cursor, known) {
  const [lines, upToCursor] = [outline(text), outline(text.slice(0, cursor))];
  const line = upToCursor.at(-1);
  const typed = line.value;
  if (!/^[\w.-]*$/.test(typed) || text[cursor - 1] === ":" || /\S/.test(text[cursor] ?? "")) {
    return { typed, items: [] };
  }
  const root = known.schemaOf(kindOf(lines, line.document)) ?? { properties: { type: { type: "string" } } };
  const around = line.parent.reduce(child, root);
  const isSibling = (other) => other.document === line.document && pathText(other.parent) === pathText(line.parent);
  const present = new Set(lines.filter(isSibling).map((sibling) => sibling.key));
  const items = line.key ? values(line, child(around, line.key), known) : fields(around, present, line.column);
  const fits = (item) => item.label.toLowerCase().startsWith(typed.toLowerCase());
  return { typed, items: items.some((item) => item.text === typed) ? [] : items.filter(fits) };
}

function child(schema, step) {
  return typeof step === "number" ? schema?.items : (schema?.properties?.[step] ?? schema?.additionalProperties);
}

const plain = (value) => ({ label: String(value), text: String(value) });

function values({ parent, key }, schema, known) {
  const path = pathText([...parent, key]);
  if (path === "type") return known.kinds.map(plain);
  if (path === "mesh") return known.meshes.map(plain);
  if (/(Ref|Refs\[\d+\])\.name$|kuma\.io\/service$/.test(path)) return known.services.map(plain);
  return (schema?.enum ?? (schema?.type === "boolean" ? [true, false] : [])).map(plain);
}

function fields(schema, present, column) {
  if (schema?.enum) return schema.enum.map(plain);
  const below = `\n${" ".repeat(column + 2)}`;
  const item = ([name, field]) => ({
    label: name,
    hint: (field.format?.replace("go-", "") ?? field.type ?? "") +
      (schema.required?.includes(name) ? ", required" : ""),
    text: `${name}:${{ object: below, array: `${below}- ` }[field.type] ?? " "}`,
  });
  return Object.entries(schema?.properties ?? {})
    .filter(([name, field]) => !field.readOnly && !present.has(name))
    .map(item);
}
