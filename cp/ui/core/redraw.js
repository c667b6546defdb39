/** Draws the page at most once per frame. A hidden tab has no frames, so it draws and requests nothing. */

let draw = () => {};
let isScheduled = false;

/** Set the function that draws the page, and call it. */
export function onRedraw(callback) {
  draw = callback;
  draw();
}

/** Draw the page in the next frame. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    draw();
  });
}
