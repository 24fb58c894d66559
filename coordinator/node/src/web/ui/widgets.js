// Small elements that several views share.

/** @import { Child } from "./dom.js" */
/** @import { Lag } from "./protocol.js" */

import { byId, h, visible } from "./dom.js";
import { lag } from "./format.js";

/**
 * @param {string} id
 * @param {string} title
 * @param {Child} tools
 * @param {Child[]} content
 */
export function card(id, title, tools, ...content) {
  return h(
    "section.card",
    { id, "aria-label": title },
    h("div.bar", {}, h("h2", {}, title), h("div.tools", {}, tools)),
    ...content,
  );
}

/**
 * @param {Child} label
 * @param {() => void} onclick
 */
export function button(label, onclick) {
  return h("button", { type: "button", onclick }, label);
}

/**
 * @param {Child} label
 * @param {() => void} onclick
 */
export function linkButton(label, onclick) {
  return h("button.link", { type: "button", onclick }, label);
}

/**
 * @param {string} label
 * @param {string} value
 * @param {(value: string) => void} onChange
 */
export function searchBox(label, value, onChange) {
  return h("input", {
    type: "search",
    placeholder: label,
    "aria-label": label,
    value,
    oninput: ({ target }) => onChange(/** @type {HTMLInputElement} */ (target).value),
  });
}

/**
 * Buttons of which one is selected.
 * @template T
 * @param {string} label
 * @param {Record<string, T>} options
 * @param {T} selected
 * @param {(value: T) => void} onChange
 */
export function toggle(label, options, selected, onChange) {
  const buttons = Object.entries(options).map(([text, value]) =>
    h("button", { "aria-pressed": String(value === selected), onclick: () => onChange(value) }, text),
  );
  return h("div.toggle", { role: "group", "aria-label": label }, buttons);
}

/**
 * A lag with a bar that compares it with the other rows.
 * @param {Lag | undefined} value
 * @param {{ lag?: Lag }[]} rows
 */
export function lagBar(value, rows) {
  const scale = rows.reduce((most, row) => Math.max(most, row.lag?.records ?? 0), 100);
  return h("span.lag", {}, lag(value), h("span.meter", { style: `--fill: ${(100 * (value?.records ?? 0)) / scale}%` }));
}

/**
 * Shows the `data-tip` of the element under the pointer.
 * @param {PointerEvent} event
 */
export function showTooltip({ target, clientX, clientY }) {
  const tooltip = byId("tooltip");
  const text = target instanceof Element ? target.closest("[data-tip]")?.getAttribute("data-tip") : undefined;
  tooltip.hidden = !text;
  if (!text) return;

  tooltip.textContent = visible(text);
  const above = clientY - tooltip.offsetHeight - 12;
  tooltip.style.left = `${Math.max(0, Math.min(clientX + 12, innerWidth - tooltip.offsetWidth - 20))}px`;
  tooltip.style.top = `${above < 0 ? clientY + 20 : above}px`;
}
