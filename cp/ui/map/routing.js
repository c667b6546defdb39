/**
 * The curves of links between placed boxes, and the places of their labels. Pure geometry.
 *
 * A *curve* is a list of cubic Bézier segments, each of four points `{x, y}`. It passes between the boxes in its way.
 */

const ARROW = 6; // room for the arrowhead
const PORT_STEP = 9;
const LABEL_STOPS = [0.5, 0.4, 0.6, 0.3, 0.7, 0.2, 0.8];
const LINE_STOPS = Array.from({ length: 15 }, (_, n) => (n + 0.5) / 15);
const CROWDED_SHARE = 0.08; // of a label that covers something
const SEARCHED_LABELS_MAX = 200;
const AVOIDED_LINES_MAX = 40;

const right = (box) => box.x + box.width;
const middle = (box) => box.y + box.height / 2;

/** link id -> curve. links: `{id, from, to}`. boxes: id -> box, without groups. gap: `{x, y}` between boxes. */
export function curvesOf(links, boxes, gap) {
  const obstacles = [...boxes.values()].sort((a, b) => a.x - b.x || a.y - b.y);
  const lanes = new Map(obstacles.map((box, n) => [box, gap.y * (0.3 + 0.1 * (n % 5))]));
  const ends = links.map(({ from, to }) => endsOf(boxes.get(from), boxes.get(to)));
  spread(ends.flat());
  const curveOf = ([start, end]) => {
    const tip = { x: end.x + end.side * ARROW, y: end.y };
    if (start.side === end.side) {
      const x = Math.max(start.x, tip.x) + Math.min(0.75 * gap.x, 0.3 * gap.x + Math.abs(start.y - tip.y) / 6);
      return [[start, { x, y: start.y }, { x, y: tip.y }, tip]];
    }
    const [first, last] = start.side > 0 ? [start, tip] : [tip, start];
    const points = [first, ...waypoints(first, last, obstacles, lanes.get(start.box)), last];
    if (start.side < 0) points.reverse();
    return points.slice(1).map((point, n) => segment(points[n], point));
  };
  return new Map(links.map(({ id }, n) => [id, curveOf(ends[n])]));
}

/** Where a link leaves and arrives. side: 1 for the right side of the box, -1 for the left. */
function endsOf(from, to) {
  const sides = right(from) + 2 * ARROW < to.x ? [1, -1] : right(to) + 2 * ARROW < from.x ? [-1, 1] : [1, 1];
  const end = (box, other, side) => ({ box, side, x: side > 0 ? right(box) : box.x, y: middle(other) });
  return [end(from, to, sides[0]), end(to, from, sides[1])];
}

/** Give the ends on one side of a box places of their own, in the order of the boxes that they lead to. */
function spread(ends) {
  for (const [box, all] of Map.groupBy(ends, (end) => end.box)) {
    for (const side of Map.groupBy(all, (end) => end.side).values()) {
      const step = Math.min(Math.max(PORT_STEP, box.height / 6), 0.6 * box.height / side.length);
      side.sort((a, b) => a.y - b.y).forEach((end, n) => (end.y = middle(box) + (n - (side.length - 1) / 2) * step));
    }
  }
}

function segment(a, b) {
  const x = (a.x + b.x) / 2;
  return [a, { x, y: a.y }, { x, y: b.y }, b];
}

/** The points between `a` and `b` at which a curve passes above or below the boxes that it would cross. */
function waypoints(a, b, obstacles, clearance) {
  const between = obstacles.filter((box) => box.x > a.x && right(box) < b.x);
  const yAt = (x) => {
    const share = (x - a.x) / (b.x - a.x);
    let t = share;
    for (let n = 0; n < 3; n++) t -= (t * (1.5 - 1.5 * t + t * t) - share) / (1.5 - 3 * t + 3 * t * t);
    return a.y + (b.y - a.y) * t * t * (3 - 2 * t);
  };
  const hits = between.filter((box) => {
    const ys = [yAt(box.x), yAt(right(box))];
    return Math.max(...ys) > box.y - 2 && Math.min(...ys) < box.y + box.height + 2;
  });
  if (!hits.length) return [];
  const box = hits[hits.length >> 1];
  const y = yAt(box.x + box.width / 2) < middle(box) ? box.y - clearance : box.y + box.height + clearance;
  const [enter, leave] = [{ x: box.x, y }, { x: right(box), y }];
  return [...waypoints(a, enter, between, clearance), enter, leave, ...waypoints(leave, b, between, clearance)];
}

/** The point of a segment at `t`, from 0 to 1. */
export function pointAt([a, b, c, d], t) {
  const along = (axis) =>
    (1 - t) ** 3 * a[axis] + 3 * t * (1 - t) * ((1 - t) * b[axis] + t * c[axis]) + t ** 3 * d[axis];
  return { x: along("x"), y: along("y") };
}

/**
 * link id -> `{x, y, isCrowded}`: the point on its curve where a label of `size` covers the fewest boxes, labels and
 * other curves, and whether it still covers some.
 */
export function labelsOf(curves, boxes, size) {
  const pointsOf = (curve, stops) => stops.flatMap((t) => curve.map((segment) => pointAt(segment, t)));
  if (curves.size > SEARCHED_LABELS_MAX) return new Map([...curves].map(([id, all]) => [id, pointAt(all.at(-1), 0.5)]));
  const lines = curves.size > AVOIDED_LINES_MAX ? [] : [...curves].map(([id, all]) => [id, pointsOf(all, LINE_STOPS)]);
  const taken = [...boxes.values()];
  /** @returns {[string, object]} */
  const labelOf = ([id, curve]) => {
    const others = lines.flatMap(([other, points]) => (other === id ? [] : points));
    const options = pointsOf(curve, LABEL_STOPS).map((point, order) => {
      const box = { ...size, x: point.x - size.width / 2, y: point.y - size.height / 2 };
      const crossings = others.filter((crossing) => overlap(box, { ...crossing, width: 1, height: 1 })).length;
      const covered = taken.reduce((all, other) => all + overlap(box, other), 0);
      return { point, box, covered, cost: covered + 20 * crossings + order };
    });
    const { point, box, covered } = options.reduce((a, b) => (b.cost < a.cost ? b : a));
    const isCrowded = covered > CROWDED_SHARE * size.width * size.height;
    if (!isCrowded) taken.push(box);
    return [id, { ...point, isCrowded }];
  };
  // Short curves have the fewest places to choose from.
  return new Map([...curves].sort(([, a], [, b]) => a.length - b.length).map(labelOf));
}

function overlap(a, b) {
  const shared = (axis, length) =>
    Math.max(Math.min(a[axis] + a[length], b[axis] + b[length]) - Math.max(a[axis], b[axis]), 0);
  return shared("x", "width") * shared("y", "height");
}
