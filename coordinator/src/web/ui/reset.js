// Offset resets, with a preview of the records that they skip or repeat.

/** @import { Action, Values } from "./dialog.js" */
/** @import { Diagnosis, OperatorResponse, PartitionInfo } from "./protocol.js" */
/** @typedef {{ earliest?: true, latest?: true, at?: number, since_unix_ms?: number }} Target */

import { call, findPartition } from "./api.js";
import { PREVIEW_ROWS_MAX, omittedRows, selectField } from "./dialog.js";
import { h } from "./dom.js";
import { UNKNOWN, count, number, partitionName } from "./format.js";
import { table } from "./table.js";

/** The limit of one `ResetOffsets` call. */
const PARTITIONS_MAX = 10_000;

/**
 * @param {string} group
 * @param {string[]} topics
 * @returns {Action}
 */
export function resetGroup(group, topics) {
  const options = [["", "All topics"], ...topics.map((topic) => [topic, topic])];
  return {
    ...reset("Reset offsets", group),
    fields: (values) => [selectField("Topic", "topic", options), targetFields(values, [])],
    plan: (values) => plan(group, { topic: values.topic }, target(values)),
  };
}

/**
 * @param {string} group
 * @param {PartitionInfo} info
 * @returns {Action}
 */
export function resetPartition(group, info) {
  return {
    ...reset("Reset offset", partitionName(info)),
    fields: (values) => targetFields(values, [["offset", "An offset"]]),
    plan: (values) => plan(group, { topic: info.partition.topic_id, index: info.partition.index }, target(values)),
  };
}

/**
 * @param {string} group
 * @param {PartitionInfo} [info] Omitted: all partitions of the group's last reset.
 * @returns {Action}
 */
export function undoReset(group, info) {
  return {
    ...reset("Undo reset", info ? partitionName(info) : group),
    effect: "Returns to the offsets from before the last reset, or cancels it if it is still pending.",
    plan: async () => {
      const filter = info && { topic: info.partition.topic_id, index: info.partition.index };
      const page = await call("Ownership/QueryGroup", { group, ...filter, limit: PARTITIONS_MAX });
      return {
        request: { group, partitions: info ? [info.partition] : [] },
        preview: (/** @type {OperatorResponse} */ response) => undoPreview(page.partitions, response),
      };
    },
  };
}

/**
 * @param {PartitionInfo[]} partitions
 * @param {OperatorResponse} response
 */
function undoPreview(partitions, { moves }) {
  const names = new Set(moves.map(partitionName));
  const affected = partitions.filter((info) => !info.replaced && names.has(partitionName(info)));
  const list = table(
    [
      { title: "Partition", cell: (info) => partitionName(info) },
      { title: "Effect", cell: undoEffect },
    ],
    affected.slice(0, PREVIEW_ROWS_MAX),
  );
  const advice =
    "The skipped record was kept. To repeat no other record, retry it under Dead letters instead. " +
    "If it is not listed there, it has already been retried or discarded.";

  return [
    h("p", {}, `Affects ${count(moves.length, "partition")}.`),
    list,
    omittedRows(moves.length),
    repeatedNote(affected.map(repeatedByUndo)),
    affected.some((info) => info.offset_reset?.kept) && h("p", {}, h("strong", {}, advice)),
  ];
}

/** @param {PartitionInfo} info */
function undoEffect({ offset_reset, committed }) {
  const from = offset_reset?.found?.from;
  return from === undefined ? "cancels the reset" : effect(from - (committed ?? NaN), {});
}

/**
 * An undo that moves forward restores the offset, but not what was finished beyond it.
 * @param {PartitionInfo} info
 */
function repeatedByUndo({ offset_reset, committed, finished_count }) {
  const shift = (offset_reset?.found?.from ?? NaN) - (committed ?? NaN);
  if (shift < 0) return finished_count;

  return Math.max(0, (offset_reset?.cleared_count ?? 0) - (shift === 0 ? finished_count : 0));
}

/** @param {number[]} counts For each partition, the records beyond its offset that are processed again. */
function repeatedNote(counts) {
  const total = counts.reduce((sum, one) => sum + one, 0);
  const text = `It also repeats ${count(total, "record")} that parallel keys had finished beyond the offset.`;
  return total > 0 && h("p", {}, h("strong", {}, text));
}

/**
 * The action that skips the record which a diagnosis blames, if it does.
 * @param {string} group
 * @param {Diagnosis | undefined} diagnosis
 * @returns {Action | undefined}
 */
export function skipRecord(group, diagnosis) {
  if (diagnosis?.skip_offset === undefined) return undefined;

  const { partition: name, skip_offset: past } = diagnosis;
  return {
    verb: "Skip",
    subject: `offset ${past} of ${name}`,
    effect: "The record is not processed. The partition continues with the next one.",
    method: "Operator/ResetOffsets",
    plan: async () => {
      const info = await findPartition(group, name);
      if (!info) throw new Error(`${name} is no longer in the group.`);

      const { overview } = await call("Ownership/QueryGroup", { group, overview: true });
      return {
        request: { group, to: { past }, partitions: [info.partition] },
        preview: h("p", {}, `Skips 1 record. ${keeping(overview.summary.keeps_skipped_records)}`),
      };
    },
  };
}

/** @param {boolean | undefined} keeps */
function keeping(keeps) {
  if (keeps) return "It is kept as a dead letter, unless it is too large.";

  return `It ${keeps === false ? "is not" : "may not be"} kept: that needs a service with dead letters.`;
}

/**
 * @param {string} verb
 * @param {string} name
 * @returns {Omit<Action, "plan">}
 */
function reset(verb, name) {
  return {
    verb,
    subject: `of ${name}`,
    effect: "Each partition is revoked, and its next owner continues at the new offset.",
    method: "Operator/ResetOffsets",
  };
}

/**
 * @param {Values} values
 * @param {string[][]} moreOptions
 */
function targetFields({ to }, moreOptions) {
  const zone = new Intl.DateTimeFormat().resolvedOptions().timeZone;
  return [
    selectField("Continue at", "to", [
      ["earliest", "The earliest record"],
      ["latest", "The end of the log"],
      ["time", "A time"],
      ...moreOptions,
    ]),
    to === "time" && h("label", {}, `Time (${zone})`, h("input", { name: "time", type: "datetime-local", step: 1 })),
    to === "offset" &&
      h("label", {}, "Offset", h("input", { name: "offset", inputmode: "numeric", autocomplete: "off" })),
  ];
}

/**
 * @param {Values} values
 * @returns {Target}
 */
function target({ to, time, offset }) {
  if (to === "offset") {
    if (!/^\d{1,15}$/.test(offset)) throw new Error("Enter an offset, in digits only.");
    return { at: Number(offset) };
  }
  if (to === "time") {
    const since_unix_ms = Date.parse(time);
    if (!(since_unix_ms >= 0 && since_unix_ms <= Date.now())) throw new Error("Enter a time in the past.");
    return { since_unix_ms };
  }
  return to === "latest" ? { latest: true } : { earliest: true };
}

/**
 * @param {string} group
 * @param {{ topic: string, index?: number }} filter
 * @param {Target} to
 */
async function plan(group, filter, to) {
  const page = await call("Ownership/QueryGroup", { group, ...filter, limit: PARTITIONS_MAX });
  if (page.next)
    throw new Error(
      `This selects more than ${number(PARTITIONS_MAX)} partitions. Select one topic, or use tenure offsets reset.`,
    );

  const partitions = page.partitions.filter(({ replaced }) => !replaced);
  if (partitions.length === 0) throw new Error("There is no partition to reset.");

  const end = partitions[0].end_offset;
  if (to.at !== undefined && end !== undefined && to.at > end)
    throw new Error(`Offset ${to.at} is beyond the end of the log, which is ${end}.`);
  return {
    request: { group, to, partitions: partitions.map(({ partition }) => partition) },
    preview: preview(partitions, to),
  };
}

/**
 * @param {PartitionInfo[]} partitions
 * @param {Target} to
 */
function preview(partitions, to) {
  const rows = partitions.map((info) => {
    const from = info.committed;
    const offset = to.earliest ? 0 : to.latest ? info.end_offset : to.at;
    return { info, from, offset, shift: (offset ?? NaN) - (from ?? NaN) };
  });
  const total = rows.reduce((sum, { shift }) => sum + shift, 0);
  const place = to.since_unix_ms === undefined ? to.earliest && "earliest" : new Date(to.since_unix_ms).toISOString();

  const list = table(
    [
      { title: "Partition", cell: (row) => partitionName(row.info) },
      { title: "From", numeric: true, cell: (row) => number(row.from) },
      { title: "To", numeric: true, cell: (row) => place ?? number(row.offset) },
      { title: "Effect", cell: (row) => effect(row.shift, to) },
    ],
    rows.slice(0, PREVIEW_ROWS_MAX),
  );
  const summary = Number.isNaN(total)
    ? "the number of records is unknown until the owners look up the offsets"
    : effect(total, to);
  return [
    h("p", {}, h("strong", {}, `${count(rows.length, "partition")}: ${summary}.`)),
    list,
    omittedRows(rows.length),
    // A time is taken to lie before the offset.
    !to.latest && repeatedNote(rows.map(({ info, shift }) => (shift >= 0 ? 0 : info.finished_count))),
  ];
}

/**
 * @param {number} shift NaN: unknown.
 * @param {Target} to
 */
function effect(shift, to) {
  if (Number.isNaN(shift)) return UNKNOWN;
  if (shift === 0) return "no change";

  // The coordinator does not know where a log starts.
  return shift > 0
    ? `skips ${count(shift, "record")}`
    : `repeats ${to.earliest ? "up to " : ""}${count(-shift, "record")}`;
}
