/**
 * Zoom and pan, by mouse, touch and keyboard. The camera moves the picture itself, so that a gesture does not redraw
 * the page. Until the user moves it, it keeps the whole picture in view.
 */
import { redraw } from "../core/redraw.js";

const ZOOM = { fitMax: 1.15, max: 4, step: 1.4, near: 1.5, far: 0.55 };
const DRAG_PX_MIN = 5; // less is a click
const KEY_PX = 80;
const KEYS = { ArrowLeft: [1, 0], ArrowRight: [-1, 0], ArrowUp: [0, 1], ArrowDown: [0, -1] };

/** The scale at which a picture fits a frame. */
export const fitScale = (picture, frame) =>
  Math.min(frame.width / picture.width, frame.height / picture.height, ZOOM.fitMax);

export class Camera {
  /** The width of the frame in pixels; 0 until it is in the document. */
  width = 0;
  /** Whether the wheel zooms in without Ctrl. Until the user has zoomed in, wheel and finger otherwise scroll the page. */
  ownsGestures = false;
  /** How much detail can be read: "near", "middle" or "far". */
  distance = "middle";
  #svg;
  #height = 0;
  #picture = { width: 1, height: 1 };
  #moved = null; // {x, y, scale}
  #pointers = new Map();
  #dragged = 0;

  /** Take over an `svg` element, whose first `g` is the picture. */
  attach(svg) {
    this.#svg = svg;
    new ResizeObserver(([{ contentRect }]) => {
      this.width = Math.round(contentRect.width);
      redraw();
    }).observe(svg);
    svg.addEventListener("wheel", (event) => this.#wheel(event), { passive: false });
    svg.addEventListener("pointerdown", (event) => this.#press(event));
    svg.addEventListener("pointermove", (event) => this.#drag(event));
    for (const name of ["pointerup", "pointercancel", "pointerleave"]) {
      svg.addEventListener(name, (event) => this.#pointers.delete(event.pointerId));
    }
    svg.addEventListener("click", (event) => this.#swallowAfterDrag(event), { capture: true });
    svg.addEventListener("dragstart", (event) => event.preventDefault());
    svg.addEventListener("dblclick", (event) => this.zoom(1, this.#pointOf(event)));
    svg.addEventListener("keydown", (event) => this.#key(event));
    svg.addEventListener("focusin", ({ target }) => target.matches(":focus-visible") && this.#reveal(target));
  }

  /** Call in each drawing, with the size of the picture and the height of the frame. */
  show(picture, height) {
    [this.#picture, this.#height] = [picture, height];
    this.#apply();
  }

  /** Show the whole picture, or one box of it. */
  fit(box = null) {
    this.#moved = box && this.#viewOf(box);
    this.#apply();
  }

  /** Zoom in by some steps, or out, around a point of the frame. */
  zoom(steps, point = { x: this.width / 2, y: this.#height / 2 }) {
    const { x, y, scale } = this.#view;
    const least = this.#viewOf(this.#picture).scale;
    const wanted = Math.min(scale * ZOOM.step ** steps, ZOOM.max);
    if (wanted <= least * 1.001) return this.fit();
    const factor = wanted / scale;
    this.#move({ x: point.x - (point.x - x) * factor, y: point.y - (point.y - y) * factor, scale: wanted });
  }

  get #view() {
    return this.#moved ?? this.#viewOf(this.#picture);
  }

  #viewOf({ x = 0, y = 0, width, height }) {
    const scale = fitScale({ width, height }, { width: this.width, height: this.#height });
    return { x: this.width / 2 - (x + width / 2) * scale, y: this.#height / 2 - (y + height / 2) * scale, scale };
  }

  #pan(dx, dy) {
    const { x, y, scale } = this.#view;
    this.#move({ x: x + dx, y: y + dy, scale });
  }

  /** The middle of the frame stays within the picture, so that it cannot get lost. */
  #move({ x, y, scale }) {
    const within = (value, frame, length) => Math.min(Math.max(value, frame / 2 - length * scale), frame / 2);
    const { width, height } = this.#picture;
    this.#moved = { x: within(x, this.width, width), y: within(y, this.#height, height), scale };
    this.#apply();
  }

  #apply() {
    if (!this.width) return;
    const [{ x, y, scale }, svg] = [this.#view, this.#svg];
    const [picture, transform] = [svg.querySelector("g"), `translate(${x} ${y}) scale(${scale})`];
    if (picture.getAttribute("transform") !== transform) picture.setAttribute("transform", transform);
    const distance = scale >= ZOOM.near ? "near" : scale < ZOOM.far ? "far" : "middle";
    if (distance !== this.distance) redraw();
    this.distance = distance;
    svg.style.setProperty("--zoom", scale.toFixed(2));
    svg.style.touchAction = this.#moved ? "none" : "pan-y";
  }

  #pointOf({ clientX, clientY }) {
    const { left, top } = this.#svg.getBoundingClientRect();
    return { x: clientX - left, y: clientY - top };
  }

  #wheel(event) {
    const isPinch = event.ctrlKey || event.metaKey;
    if (!isPinch && !this.#moved && (!this.ownsGestures || event.deltaY >= 0)) return; // the page scrolls
    event.preventDefault();
    const pixels = event.deltaY * (event.deltaMode ? 30 : 1);
    this.zoom(Math.max(Math.min(-pixels / (isPinch ? 40 : 150), 1), -1), this.#pointOf(event));
  }

  #press(event) {
    if (event.button) return;
    if (!this.#pointers.size) this.#dragged = 0;
    this.#pointers.set(event.pointerId, this.#pointOf(event));
  }

  #drag(event) {
    const [before, now] = [this.#pointers.get(event.pointerId), this.#pointOf(event)];
    if (!before) return;
    const distance = (a, b) => Math.hypot(a.x - b.x, a.y - b.y);
    if (!this.#dragged && distance(before, now) < DRAG_PX_MIN) return;
    this.#dragged++;
    this.#svg.setPointerCapture(event.pointerId);
    this.#pointers.set(event.pointerId, now);
    const [, other] = [...this.#pointers].find(([id]) => id !== event.pointerId) ?? [];
    if (other) {
      this.zoom(Math.log((distance(now, other) || 1) / (distance(before, other) || 1)) / Math.log(ZOOM.step), other);
    } else if (this.#moved || event.pointerType !== "touch") this.#pan(now.x - before.x, now.y - before.y);
  }

  #swallowAfterDrag(event) {
    if (!this.#dragged || !event.detail) return;
    event.preventDefault();
    event.stopPropagation();
  }

  #key(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (KEYS[event.key]) this.#pan(KEYS[event.key][0] * KEY_PX, KEYS[event.key][1] * KEY_PX);
    else if (event.key === "+" || event.key === "=") this.zoom(1);
    else if (event.key === "-") this.zoom(-1);
    else if (event.key === "0") this.fit();
    else return;
    event.preventDefault();
  }

  /** Bring what the Tab key reached into view. */
  #reveal(element) {
    const { left, top, width, height } = element.getBoundingClientRect();
    const { x, y } = this.#pointOf({ clientX: left + width / 2, clientY: top + height / 2 });
    if (x < 0 || y < 0 || x > this.width || y > this.#height) this.#pan(this.width / 2 - x, this.#height / 2 - y);
  }
}
