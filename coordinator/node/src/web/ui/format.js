// Formats values for display. An unknown value is never shown as zero.

/** @import { DeadLetters, Grant, Lag, Partition, StoredLetters } from "./protocol.js" */

export const UNKNOWN = "unknown";

const LAG_OLD_MS = 30_000;
const EXACT = new Intl.NumberFormat("en");
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
const CLOCK = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });
const DATE_TIME = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "long", hourCycle: "h23" });

/** @param {number | undefined} value */
export function number(value) {
  return value === undefined ? UNKNOWN : EXACT.format(value);
}

/** @param {number | undefined} value */
export function compact(value) {
  return value === undefined ? UNKNOWN : COMPACT.format(value);
}

/**
 * @param {number} value
 * @param {string} noun
 */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** @param {number} ms */
export function duration(ms) {
  if (ms > 0 && ms < 1_000) return `${Math.round(ms)} ms`;

  const seconds = Math.max(0, Math.round(ms / 1_000));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3_600) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${compact(seconds / 3_600)} h`;
  return `${Math.round(seconds / 86_400)} days`;
}

/** @param {number} unixMs */
export function clock(unixMs) {
  return CLOCK.format(unixMs);
}

/** @param {number} unixMs */
export function dateTime(unixMs) {
  return DATE_TIME.format(unixMs);
}

/** @param {Lag | undefined} value */
export function lag(value) {
  if (!value) return UNKNOWN;
  const age = value.age_ms >= LAG_OLD_MS ? ` (${duration(value.age_ms)} ago)` : "";
  return number(value.records) + (value.unknown > 0 ? " + ?" : "") + age;
}

/**
 * The age of the oldest unread record.
 * @param {Lag | undefined} value
 */
export function behind(value) {
  return value?.waiting_ms === undefined ? UNKNOWN : duration(value.waiting_ms);
}

/** @param {StoredLetters} stored */
export function storedLetters(stored) {
  const lowerBound = stored.has_more ? "more than " : "";
  return `${stored.is_upper_bound ? "at most " : lowerBound}${number(stored.count)} stored`;
}

/** @param {DeadLetters | undefined} letters */
export function deadLetters(letters) {
  if (!letters) return UNKNOWN;
  return number(letters.count) + (letters.last_minute > 0 ? ` (${number(letters.last_minute)}/min)` : "");
}

/**
 * A position comes from a heartbeat, which can be older than the last commit. The lag counts from that commit.
 * @param {{ position?: number, committed?: number, diagnosis?: object }} info
 */
export function position({ position: read, committed, diagnosis }) {
  if (read === undefined || read <= (committed ?? -1)) return number(committed);
  return number(read) + (diagnosis && committed !== undefined ? ` (${number(committed)} committed)` : "");
}

/** @param {{ topic: string, partition?: Partition }} subject */
export function partitionName({ topic, partition }) {
  return partition ? `${topic}/${partition.index}` : topic;
}

/**
 * Epochs have 16 digits, and neighbors differ in the last ones.
 * @param {number} epoch
 */
export function shortEpoch(epoch) {
  return epoch < 100_000 ? String(epoch) : `…${String(epoch).slice(-4)}`;
}

/** @param {string} name A problem or an enum value, such as `sink-unreachable` or `END_CAUSE_LEASE_LOST`. */
export function words(name) {
  return name
    .replace(/^[A-Z]+_(KIND|CAUSE)_/, "")
    .replace(/[-_]/g, " ")
    .toLowerCase();
}

/** @param {string} text */
export function capitalize(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** @param {Grant} grant */
export function grantLines({ epoch, granted_unix_ms, resumed, end, first_offset: first, next_offset: next }) {
  const lines = [`Epoch ${epoch}`, `Granted ${dateTime(granted_unix_ms)}`];
  if (resumed) lines.push(`Resumed by ${resumed.actor}: ${resumed.reason}`);
  lines.push(
    end ? `Ended after ${duration(end.time_unix_ms - granted_unix_ms)}: ${words(end.cause)}` : "Current owner",
  );
  if (end?.operated)
    lines.push(`${capitalize(words(end.operated.action))} by ${end.operated.actor}: ${end.operated.reason}`);
  if (end?.finding) lines.push(end.finding.cause);

  if (first !== undefined && next === undefined) lines.push(`Offsets from ${first}`);
  if (first !== undefined && next !== undefined)
    lines.push(next > first ? `Offsets ${first} to ${next - 1}` : "No records");
  return lines;
}
