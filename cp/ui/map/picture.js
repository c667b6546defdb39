/**
 * The geometry of a graph of graph.js in a frame. It depends on names and calls, never on rates or health, and is kept
 * while only a few calls come and go: nothing moves while the user watches.
 */
import { shortName } from "./graph.js";
import { layout } from "./layout.js";
import { curvesOf, labelsOf } from "./routing.js";
import { textWidth } from "./text.js";

const DETAILED = { leaves: 14, links: 22 }; // at most
const SPACED_LEAVES_MAX = 100; // more never have room to spare
const NEW_LINKS_SHARE = 0.1; // more of them are worth a new layout
// width: of a service, from the least to the most, by the length of names. indent: what it needs besides its name.
// gaps: along and across the direction of calls; the first that costs little scale is taken.
const SIZES = {
  detailed: {
    width: [176, 260],
    indent: 52,
    height: 52,
    group: [176, 52],
    label: [74, 32],
    gaps: [[150, 40], [104, 26]],
  },
  vertical: {
    width: [150, 150],
    indent: 52,
    height: 52,
    group: [150, 52],
    label: [68, 32],
    gaps: [[84, 20], [60, 16]],
  },
  compact: {
    width: [96, 200],
    indent: 23,
    height: 26,
    group: [140, 46],
    label: [42, 18],
    gaps: [[64, 72], [44, 72], [44, 36], [40, 20], [36, 10]],
  },
};
const NAMES_THAT_FIT = 0.85;
export const FONTS = { large: "600 13px", name: "550 12px", caption: "400 11px", label: "550 10px" };
export const VERSION_ROW = 17;
const MARGIN = { left: 14, top: 14, right: 14, bottom: 14 };
const PADDING = { left: 12, top: 32, right: 16, bottom: 12 };

const turnedBox = ({ x, y, width, height, ...rest }) => ({ ...rest, x: y, y: x, width: height, height: width });
const turnedPadding = ({ left, top, right, bottom }) => ({ left: top, top: left, right: bottom, bottom: right });
const same = (value) => value;

/**
 * `{x, y, width, height, isDetailed, boxes, curves, labels}`, by the ids of items and links. In a frame that is higher than
 * wide, calls lead downwards. rowsOf(leaf): its rows of versions. former: the last result, if any.
 */
export function pictureOf({ root, leaves, links }, frame, rowsOf, former) {
  const isDetailed = leaves.length <= DETAILED.leaves && links.length <= DETAILED.links;
  const isVertical = frame.width < 600;
  const sizes = SIZES[isDetailed ? (isVertical ? "vertical" : "detailed") : "compact"];
  const turn = isVertical ? turnedBox : same;
  const nameWidth = (leaf) => textWidth(shortName(leaf), isDetailed ? FONTS.large : FONTS.name);
  const widths = leaves.filter((leaf) => !leaf.isCollapsed).map(nameWidth).sort((a, b) => a - b);
  const usualWidth = widths[Math.floor(widths.length * NAMES_THAT_FIT)] ?? 0;
  // Most boxes are equally wide. A longer name widens only its own box.
  const serviceSize = (leaf) => {
    const wanted = sizes.indent + Math.max(usualWidth, nameWidth(leaf));
    return [Math.round(Math.min(Math.max(wanted, sizes.width[0]), sizes.width[1])), sizes.height];
  };
  const sized = (item) => {
    if (item.items) {
      const padding = (isVertical ? turnedPadding : same)(item.id ? PADDING : MARGIN);
      const least = turn({ width: item.id ? titleWidth(item) : 0, height: 0 });
      return { id: item.id, items: item.items.map(sized), padding, least };
    }
    const [width, height] = item.isCollapsed ? sizes.group : serviceSize(item);
    const rows = isDetailed ? rowsOf(item) : 0;
    return { id: item.id, ...turn({ width, height: height + (rows && rows * VERSION_ROW + 4) }) };
  };
  const [tree, ends] = [sized(root), links.map(({ id, from, to }) => ({ id, from: from.id, to: to.id }))];
  const [key, linksKey] = [JSON.stringify([tree, frame]), ends.map(({ id }) => id).join("\n")];
  if (former?.key === key && former.linksKey === linksKey) return former;
  const isNew = ({ id }) => !former.placed.links.has(id);
  const isKept = former?.key === key && ends.filter(isNew).length <= NEW_LINKS_SHARE * ends.length;
  const gaps = leaves.length > SPACED_LEAVES_MAX ? sizes.gaps.slice(-1) : sizes.gaps;
  const placed = isKept ? former.placed : bestLayout(tree, ends, turn(frame), gaps);
  const obstacles = new Map(leaves.map(({ id }) => [id, placed.boxes.get(id)]));
  const curves = curvesOf(ends, obstacles, placed.gap);
  const labels = labelsOf(curves, obstacles, turn({ width: sizes.label[0], height: sizes.label[1] }));
  const mapValues = (values, change) => new Map([...values].map(([id, value]) => [id, change(value)]));
  const boxes = mapValues(placed.boxes, turn);
  const turned = mapValues(curves, (curve) => curve.map((segment) => segment.map(turn)));
  const box = extent(boxes.get(""), turned);
  return { key, linksKey, placed, ...box, isDetailed, boxes, curves: turned, labels: mapValues(labels, turn) };
}

const titleWidth = ({ name, kind, proxies }) =>
  44 + textWidth(`${kind} ${name}`, FONTS.large) + 92 * new Set(proxies.map((proxy) => proxy.role)).size;

/** Boxes are spaced as widely as the frame allows. */
function bestLayout(tree, links, frame, gaps) {
  const options = gaps.map(([x, y]) => ({ ...layout(tree, links, frame, { x, y }), gap: { x, y } }));
  const best = Math.max(...options.map(({ score }) => score));
  return { ...options.find(({ score }) => score >= 0.96 * best), links: new Set(links.map(({ id }) => id)) };
}

/** The box around all: curves may pass outside the outer boxes. */
function extent(root, curves) {
  const points = [...curves.values()].flat(2);
  const least = (axis) => points.reduce((result, point) => Math.min(result, point[axis] - 6), 0);
  const most = (axis, length) => points.reduce((result, point) => Math.max(result, point[axis] + 6), length);
  const [x, y] = [least("x"), least("y")];
  return { x, y, width: most("x", root.width) - x, height: most("y", root.height) - y };
}
