// Lets any module request an update from the main loop.

export const updates = new EventTarget();

/** Renders the data that is already loaded. */
export function redraw() {
  updates.dispatchEvent(new Event("redraw"));
}

/** Loads new data, then renders it. */
export function refresh() {
  updates.dispatchEvent(new Event("refresh"));
}

/** Discards all loaded data, then loads the page again. */
export function restart() {
  updates.dispatchEvent(new Event("restart"));
}
