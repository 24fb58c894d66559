// The ownership timeline: a lane per partition, a bar per epoch, and a mark where a stale owner was refused.

/** @import { Span } from "./chart.js" */
/** @import { FoundPartition, Grant, PartitionInfo, StaleWrite } from "./protocol.js" */

import { cover, percent, timeAxis } from "./chart.js";
import { h } from "./dom.js";
import { clock, dateTime, duration, grantLines, number, partitionName, shortEpoch } from "./format.js";
import { ownerLabel, ownerName, ownerStyle } from "./owners.js";
import { linkButton } from "./widgets.js";

const LEGEND_OWNERS_MAX = 10;
const LISTED_REFUSALS_MAX = 4;

/**
 * @param {FoundPartition[]} partitions
 * @param {StaleWrite[]} refusals
 * @param {Span} span
 * @param {(info: PartitionInfo) => void} onSelect
 */
export function timeline(partitions, refusals, span, onSelect) {
  const lanes = partitions.map((found) => [
    linkButton(partitionName(found.info), () => onSelect(found.info)),
    lane(found, refusals, span, () => onSelect(found.info)),
  ]);
  return [h("div.timeline", {}, lanes, timeAxis(span)), legend(partitions, span), refusalList(refusals)];
}

/**
 * @param {FoundPartition[]} partitions
 * @param {Span} span
 */
export function visibleOwners(partitions, span) {
  const grants = partitions.flatMap((found) => found.grants).filter((grant) => endOf(grant, span) > span.from);
  return [...new Set(grants.map(({ member }) => member))].sort();
}

/**
 * @param {FoundPartition} found
 * @param {StaleWrite[]} refusals
 * @param {Span} span
 * @param {() => void} onclick
 */
function lane({ info, grants, known_from_unix_ms: knownFrom }, refusals, span, onclick) {
  const parts = [];
  if (knownFrom > span.from)
    parts.push(h("div.forgotten", { style: cover(span, span.from, knownFrom), "data-tip": "History not retained" }));
  if (grants.length === 0) parts.push(gap(span, Math.max(span.from, knownFrom), span.to));

  for (const [index, grant] of grants.entries()) {
    const [end, next] = [endOf(grant, span), grants.at(index + 1)?.granted_unix_ms ?? span.to];
    if (end > span.from) parts.push(bar(grant, span));
    if (end >= knownFrom && next > Math.max(end, span.from)) parts.push(gap(span, end, next));
  }

  const own = refusals.filter(
    ({ partition }) => partition.topic_id === info.partition.topic_id && partition.index === info.partition.index,
  );
  for (const epoch of new Set(own.map((refusal) => refusal.epoch))) {
    const ended = grants.find((grant) => grant.epoch === epoch)?.end?.time_unix_ms;
    parts.push(
      mark(
        own.filter((refusal) => refusal.epoch === epoch),
        ended,
        span,
      ),
    );
  }
  return h("div.lane", { onclick }, parts);
}

/**
 * @param {Grant} grant
 * @param {Span} span
 */
function bar(grant, span) {
  const style = cover(span, grant.granted_unix_ms, endOf(grant, span)) + ownerStyle(grant.member);
  const tip = [grant.member, ...grantLines(grant)].join("\n");
  return h(
    "div.grant",
    { style, "data-tip": tip },
    h("span", {}, h("b", {}, ownerName(grant.member)), ` epoch ${shortEpoch(grant.epoch)}`),
  );
}

/**
 * @param {Span} span
 * @param {number} start
 * @param {number} end
 */
function gap(span, start, end) {
  return h("div.gap", {
    style: cover(span, start, end),
    "data-tip": `No owner for ${duration(end - start)}\nFrom ${dateTime(start)}`,
  });
}

/**
 * A mark in the stale owner's color, and a line back to the end of its grant.
 * @param {StaleWrite[]} refusals All of one epoch.
 * @param {number | undefined} ended
 * @param {Span} span
 */
function mark(refusals, ended, span) {
  const [{ member, time_unix_ms: time }] = refusals;
  const tip = [...refusals.map(describe), dateTime(time)].join("\n");
  return [
    h("div.stale", { style: cover(span, ended ?? time, time) + ownerStyle(member) }),
    h("div.refusal", {
      style: `left: ${percent(span, time)}%; ${ownerStyle(member)}`,
      role: "img",
      "aria-label": tip,
      "data-tip": tip,
    }),
  ];
}

/** @param {StaleWrite} refusal */
function describe(refusal) {
  const what = refusal.by_sink ? "The sink refused a write" : "The coordinator refused an offset commit";
  const why =
    refusal.current_epoch > refusal.epoch ? `is older than ${shortEpoch(refusal.current_epoch)}` : "has ended";
  return `${what} by ${refusal.member || "a former owner"} on ${partitionName(refusal)}: epoch ${shortEpoch(refusal.epoch)} ${why}`;
}

/** @param {StaleWrite[]} refusals */
function refusalList(refusals) {
  if (refusals.length === 0) return undefined;

  const newest = refusals.slice(-LISTED_REFUSALS_MAX).reverse();
  const items = newest.map((refusal) =>
    h("li", {}, h("time", { title: dateTime(refusal.time_unix_ms) }, clock(refusal.time_unix_ms)), describe(refusal)),
  );
  const more = refusals.length - newest.length;
  return h("ul.log.refusals", {}, items, more > 0 && h("li.muted", {}, `and ${number(more)} more in this period`));
}

/**
 * @param {FoundPartition[]} partitions
 * @param {Span} span
 */
function legend(partitions, span) {
  const owners = visibleOwners(partitions, span);
  return h(
    "div.legend",
    {},
    owners.length <= LEGEND_OWNERS_MAX && owners.map(ownerLabel),
    h("span", {}, h("i.gap"), "No owner"),
    h("span", {}, h("i.refusal"), "Stale owner refused"),
    partitions.some((found) => found.known_from_unix_ms > span.from) && h("span", {}, h("i.forgotten"), "Not retained"),
  );
}

/**
 * @param {Grant} grant
 * @param {Span} span
 */
function endOf(grant, span) {
  return grant.end?.time_unix_ms ?? span.to;
}
