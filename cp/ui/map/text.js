/** Texts of a known width. SVG neither wraps nor shortens them. */
import { h } from "../core/dom.js";

const SQUEEZE_MAX = 1.12; // a text that is this much too wide is condensed instead of shortened
const WIDTHS_KEPT = 10_000;
const context = document.createElement("canvas").getContext("2d");
const widths = new Map();

/** The width in pixels. font: weight and size, as in CSS. */
export function textWidth(text, font) {
  const key = `${font} ${text}`;
  if (widths.size > WIDTHS_KEPT) widths.clear();
  if (!widths.has(key)) {
    context.font = `${font} ${getComputedStyle(document.body).fontFamily}`;
    widths.set(key, context.measureText(text).width);
  }
  return widths.get(key);
}

/** An element `text` of at most `width` pixels. Names often differ only at their end, so the middle is left out. */
export function fittedText(selector, { font, width, ...attributes }, text) {
  let shown = text;
  for (let kept = Math.min(text.length - 2, 60); kept > 2 && textWidth(shown, font) > width * SQUEEZE_MAX; kept--) {
    shown = `${text.slice(0, Math.ceil(kept * 0.6))}…${text.slice(-Math.floor(kept * 0.4))}`;
  }
  const squeezed = textWidth(shown, font) > width && { textLength: width, lengthAdjust: "spacingAndGlyphs" };
  return h(selector, { ...attributes, ...squeezed }, shown);
}
