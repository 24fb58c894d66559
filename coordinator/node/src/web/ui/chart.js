// Line charts and the time axis. An unknown value is a gap in the line.

/** @import { Sample } from "./protocol.js" */
/** @typedef {{ from: number, to: number }} Span */
/** @typedef {"lag_records" | "records_per_second"} Field */

import { h } from "./dom.js";
import { clock, compact, dateTime, number } from "./format.js";

const TICK_SECONDS = [5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 10_800, 21_600];

/**
 * The horizontal position of a time, from 0 to 100.
 * @param {Span} span
 * @param {number} time
 */
export function percent({ from, to }, time) {
  return Math.min(100, Math.max(0, (100 * (time - from)) / (to - from)));
}

/**
 * The style of an element that covers a period.
 * @param {Span} span
 * @param {number} start
 * @param {number} end
 */
export function cover(span, start, end) {
  return `left: ${percent(span, start)}%; right: ${100 - percent(span, end)}%;`;
}

/** @param {Span} span */
export function timeAxis(span) {
  const step = 1_000 * (TICK_SECONDS.find((seconds) => span.to - span.from <= 6_000 * seconds) ?? 86_400);

  const ticks = [];
  for (let time = Math.ceil(span.from / step) * step; time < span.to; time += step) {
    const left = percent(span, time);
    if (left > 4 && left < 96)
      ticks.push(h("span", { style: `left: ${left}%` }, clock(time).slice(0, step < 60_000 ? 8 : 5)));
  }
  return h("div.axis", { "aria-hidden": true }, ticks);
}

/**
 * @param {Sample[]} samples
 * @param {Field} field
 * @param {Span} span
 */
export function chart(samples, field, span) {
  const shown = samples.filter(({ time_unix_ms }) => time_unix_ms >= span.from);
  if (shown.every((sample) => sample[field] === undefined)) return h("p.empty", {}, "No measurements in this period.");

  const top = axisMaximum(shown, field);
  const scale = [top, top / 2, 0].map((value) => h("span", {}, compact(value)));
  const columns = shown.map((sample, index) =>
    h("div.column", {
      style: cover(span, sample.time_unix_ms, shown.at(index + 1)?.time_unix_ms ?? span.to),
      "data-tip": tip(sample, field),
    }),
  );
  return h(
    "div.chart",
    {},
    h("div.scale", { "aria-hidden": true }, scale),
    h("div.plot", {}, line(shown, field, span), columns),
    timeAxis(span),
  );
}

/**
 * @param {Sample[]} samples
 * @param {Field} field
 * @param {Span} span
 */
export function line(samples, field, span) {
  const top = axisMaximum(samples, field);
  /** @type {number[][][]} */
  const runs = [[]];
  for (const { time_unix_ms, [field]: value } of samples) {
    if (value === undefined) runs.push([]);
    else runs.at(-1)?.push([percent(span, time_unix_ms), 100 - (100 * value) / top]);
  }

  const drawn = runs.filter((points) => points.length > 0);
  const stroke = drawn.map((points) => `M${points.join("L")}h0`).join("");
  const area = drawn.map((points) => `M${points.join("L")}V100H${points[0][0]}Z`).join("");
  return h(
    "svg",
    { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true },
    h("path.area", { d: area }),
    h("path.line", { d: stroke }),
  );
}

/**
 * @param {Sample[]} samples
 * @param {Field} field
 */
function axisMaximum(samples, field) {
  const most = Math.max(10, ...samples.map((sample) => sample[field] ?? 0));
  const unit = 10 ** Math.floor(Math.log10(most));
  return Math.ceil(most / unit) * unit;
}

/**
 * @param {Sample} sample
 * @param {Field} field
 */
function tip({ time_unix_ms, lag_records, records_per_second, partial }, field) {
  const value =
    field === "lag_records"
      ? `Lag: ${partial ? "at least " : ""}${number(lag_records)}`
      : `Records/s: ${compact(records_per_second)}`;
  return `${value}\n${dateTime(time_unix_ms)}`;
}
