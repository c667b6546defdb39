/**
 * Places services so that calls go from left to right, with one horizontal lane for each zone. Pure geometry.
 *
 * The layered method (Sugiyama): a column for each service by its longest chain of callers, a free slot for a call in
 * each column that it passes, rows by the mean row of the callers. The result depends on names and calls, never on
 * rates or health, so nothing moves while the user watches.
 */

export const NODE = { width: 184, height: 54 };
const STEP = { x: 296, y: 80 }; // between columns at least, and between rows
const MARGIN = { x: 20, top: 36, between: 12 };
const COLUMNS = { min: 2, max: 10 };

/**
 * nodes: `{id, zone}`. calls: `{id, from, to}` between them. widthMin: few columns are spread over it.
 * Returns `{width, height, lanes: [{zone, y, height}], places: id -> {x, y}, curves: id -> {path, label: {x, y}}}`;
 * a place is the middle of the node's left side.
 */
export function layout(nodes, calls, widthMin = 0) {
  const byId = (a, b) => (a.id < b.id ? -1 : 1);
  const ordered = calls.toSorted(byId);
  const columnOf = assignColumns(ordered);
  const slotOf = ({ id, zone }) => [id, { zone, column: columnOf.get(id), callers: [] }];
  const places = new Map(nodes.toSorted(byId).map(slotOf));
  const ways = new Map(ordered.map(({ id, from, to }) => [id, way(places.get(from.id), places.get(to.id))]));
  const slots = [...new Set([...places.values(), ...[...ways.values()].flat()])];
  const columns = Math.max(
    COLUMNS.min,
    ...[...columnOf.values()].map((each) => each + 1),
    Math.min(nodes.length - columnOf.size, 4),
  );
  const stepX = Math.max(STEP.x, (widthMin - NODE.width - 2 * MARGIN.x) / (columns - 1));
  const lanes = [];
  let y = 0;
  for (
    const [zone, own] of [...Map.groupBy(slots, (slot) => slot.zone)].sort(([a], [b]) =>
      Number(!a) - Number(!b) || (a < b ? -1 : 1)
    )
  ) {
    const height = MARGIN.top + fillLane(own, y + MARGIN.top + NODE.height / 2, columns, stepX) * STEP.y;
    lanes.push({ zone, y, height });
    y += height + MARGIN.between;
  }
  const curves = new Map([...ways].map(([id, each]) => [id, curve(each)]));
  const right = Math.max(
    (columns - 1) * stepX + NODE.width + MARGIN.x,
    ...[...curves.values()].map(({ label }) => label.x + 30),
  );
  return { width: right + MARGIN.x, height: y - MARGIN.between, lanes, places, curves };
}

/** The column of each node that has calls. A call that closes a cycle does not count. */
function assignColumns(calls) {
  const incoming = Map.groupBy(calls, (call) => call.to.id);
  const depths = new Map();
  const depthOf = (id) => {
    if (!depths.has(id)) {
      depths.set(id, -1);
      depths.set(id, 1 + Math.max(-1, ...(incoming.get(id) ?? []).map((call) => depthOf(call.from.id))));
    }
    return depths.get(id);
  };
  for (const id of incoming.keys()) depthOf(id);
  const scale = Math.min(1, COLUMNS.max / (1 + Math.max(...depths.values())));
  return new Map([...depths].map(([id, depth]) => [id, Math.floor(depth * scale)]));
}

/** The slots of a call from end to end. All calls of one caller share the slots in between. */
function way(from, to) {
  const slots = [from];
  for (let column = from.column + 1; column < to.column; column++) {
    const last = slots.at(-1);
    last.next ??= { zone: from.zone, column, callers: [last] };
    slots.push(last.next);
  }
  to.callers.push(slots.at(-1));
  return [...slots, to];
}

/** Give the slots of a lane their x and y; nodes without calls form a grid below. Returns the number of rows. */
function fillLane(slots, top, columns, stepX) {
  const stacks = Array.from({ length: columns }, (_, column) => slots.filter((slot) => slot.column === column));
  const rows = Math.max(...stacks.map((stack) => stack.length));
  const put = (slot, column, row) => Object.assign(slot, { x: MARGIN.x + column * stepX, y: top + row * STEP.y });
  const pull = ({ callers }) => callers.reduce((sum, caller) => sum + (caller.y ?? top), 0) / (callers.length || 1);
  stacks.forEach((stack, column) => {
    stack.sort((a, b) => pull(a) - pull(b)).forEach((slot, row) => put(slot, column, row + (rows - stack.length) / 2));
  });
  const lone = slots.filter((slot) => slot.column === undefined);
  lone.forEach((slot, n) => put(slot, n % columns, rows + Math.floor(n / columns)));
  return rows + Math.ceil(lone.length / columns);
}

function curve(slots) {
  const [from, last, to] = [slots[0], slots.at(-2), slots.at(-1)];
  if (to.column <= from.column) return backwardCurve(from, to);
  const half = (to.x - last.x - NODE.width) / 2;
  const bends = slots.slice(1).map(({ x, y }, n) =>
    `H${x - 2 * half}C${x - half} ${slots[n].y} ${x - half} ${y} ${x - 8} ${y}`
  );
  return {
    path: `M${from.x + NODE.width} ${from.y}${bends.join("")}`,
    label: { x: to.x - half - 2, y: (last.y + to.y) / 2 },
  };
}

/** A call that does not lead to the right. It ends low on the right side, clear of the calls that start there. */
function backwardCurve(from, to) {
  const end = { x: to.x + NODE.width + 8, y: to.y + 20 };
  const isLoop = from.column === to.column;
  const start = isLoop ? { x: end.x - 8, y: from.y - 14 } : { x: from.x, y: from.y + 20 };
  const bend = isLoop ? end.x + 48 : (start.x + end.x) / 2;
  const label = { x: isLoop ? bend - 12 : bend, y: (start.y + end.y) / 2 };
  return { path: `M${start.x} ${start.y}C${bend} ${start.y} ${bend} ${end.y} ${end.x} ${end.y}`, label };
}
