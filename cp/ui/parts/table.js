/** Tables with a filter, sorting and pages. Only one page is in the document, however many rows there are. */
import { local } from "../core/data.js";
import { h } from "../core/dom.js";
import { compareText, count } from "../core/format.js";
import { route, setParams } from "../core/route.js";
import { empty, filterField, muted } from "./basics.js";

const PAGE_ROWS = 50;
const UNFILTERED_ROWS_MAX = 8;

/**
 * A table. id: the parameter of the address with its filter; `ID.sort` has its order.
 * columns: title -> `{value, cell, order, isNumber}`, or only `value`, or false. These are functions of a row: its
 * text or number; what is shown instead; what it is sorted by instead. Columns without `value` hold buttons.
 * options: `none`, the text without rows; `hint`, for a filter that is always shown; `words(row)`, more to filter by.
 */
export function table(
  id,
  rows,
  columns,
  { none = /** @type {any} */ ("None."), hint = "", words = (_row) => [] } = {},
) {
  if (!rows.length) return empty(none);
  const all = Object.entries(columns)
    .filter(([, column]) => column)
    .map(([title, column]) => ({ title, ...(typeof column === "function" ? { value: column } : column) }));
  const [filter, order] = [route.params[id] ?? "", route.params[`${id}.sort`] ?? ""];
  const found = sorted(filtered(rows, all, filter, words), all, order);
  const state = local(`table ${id} ${filter} ${order}`, { page: 0 });
  const pages = Math.max(Math.ceil(found.length / PAGE_ROWS), 1);
  state.page = Math.min(state.page, pages - 1);
  const shown = found.slice(state.page * PAGE_ROWS, (state.page + 1) * PAGE_ROWS);
  const head = h("thead", h("tr", all.map((column) => header(id, column, order))));
  const body = h(
    "tbody",
    shown.map((row) => h("tr", { key: row.id ?? row.name }, all.map((column) => cell(column, row)))),
  );
  return [
    (hint || filter || rows.length > UNFILTERED_ROWS_MAX) &&
    h("div.toolbar", filterField(id, hint || "Filter"), muted(count(found.length, "row")), pager(state, pages)),
    found.length ? h("div.scrolls", h("table", head, body)) : empty("Nothing matches the filter."),
  ];
}

/** The rows that contain each word of the filter; `status:off` looks only in the column of that title. */
function filtered(rows, columns, filter, words) {
  const tests = (filter.toLowerCase().match(/\S+/g) ?? []).map((word) => {
    const column = columns.find(({ title, value }) => value && word.startsWith(`${title.toLowerCase()}:`));
    const part = column ? word.slice(column.title.length + 1) : word;
    const texts = (
      row,
    ) => (column ? [column.value(row)] : [...columns.map((searched) => searched.value?.(row)), ...words(row)]);
    return (row) => texts(row).join(" ").toLowerCase().includes(part);
  });
  return rows.filter((row) => tests.every((test) => test(row)));
}

/** order: a title, or `-TITLE` for descending. Rows without a value come last in both. */
function sorted(rows, columns, order) {
  const column = columns.find(({ title, value }) => value && title === order.replace(/^-/, ""));
  if (!column) return rows;
  const [key, sign] = [column.order ?? column.value, order.startsWith("-") ? -1 : 1];
  const isMissing = (value) => (value ?? "") === "";
  const compare = (a, b) =>
    Number(isMissing(a)) - Number(isMissing(b)) || sign * (typeof a === "number" ? a - b : compareText(a, b));
  return rows.toSorted((a, b) => compare(key(a), key(b)));
}

function header(id, { title, value, isNumber }, order) {
  if (!value) return h("th", h("span.unseen", title));
  const direction = order === title ? "ascending" : order === `-${title}` && "descending";
  const descend = direction ? direction === "ascending" : isNumber;
  const onclick = () => setParams({ [`${id}.sort`]: descend ? `-${title}` : title });
  return h("th", { class: isNumber && "number", "aria-sort": direction }, h("button", { onclick }, title));
}

function cell(column, row) {
  const attributes = {
    class: (column.isNumber || !column.value) && "number",
    "data-title": column.value && column.title,
  };
  return h("td", attributes, (column.cell ?? column.value)(row));
}

function pager(state, pages) {
  const turn = (text, page) =>
    h("button.button", { disabled: page < 0 || page >= pages, onclick: () => (state.page = page) }, text);
  const position = muted(`${state.page + 1} of ${pages}`);
  return pages > 1 && h("div.actions", turn("Previous", state.page - 1), position, turn("Next", state.page + 1));
}
