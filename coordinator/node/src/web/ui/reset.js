// Offset resets, with a preview and the result of what they skip or repeat.

/** @import { Action, Plan, Values } from "./dialog.js" */
/** @import { Diagnosis, OperatorResponse, PartitionInfo } from "./protocol.js" */
/** @typedef {{ earliest?: true, latest?: true, at?: number, since_unix_ms?: number }} Target */
/** @typedef {{ topic?: string, index?: number }} Filter */
/** @typedef {{ info: PartitionInfo, from?: number, to?: number, place?: string, note?: string }} Row */

import { call, findPartition } from "./api.js";
import { PREVIEW_ROWS_MAX, omittedRows, selectField } from "./dialog.js";
import { h } from "./dom.js";
import { count, number, partitionName } from "./format.js";
import { table } from "./table.js";

/** The limit of one `ResetOffsets` call. */
const PARTITIONS_MAX = 10_000;

const BY_OFFSETS = "Transactions and compaction leave offsets without a record, so fewer records may be affected.";
const ESTIMATED =
  "These numbers change while the group runs, and an offset outside the log becomes its nearer end. " + BY_OFFSETS;
const UNTIL_CONFIRMED = "Records that arrive until you confirm are skipped too.";
const UNTIL_APPLIED = "If the log is still shorter when the reset is applied, all of it is skipped.";
const PENDING = "pending";

/** Problems in which one record may block a partition, although the diagnosis names none. */
const STALLS = ["handler-fails", "slow-handler", "stalled", "no-progress"];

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
    plan: (values) => plan(group, filterOf(info), target(values)),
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
    plan: () => {
      const filter = info ? filterOf(info) : {};
      /** @type {PartitionInfo[]} */
      let undone = [];
      return {
        request: { group, partitions: info ? [info.partition] : [] },
        // If they were read before the dry run, its token could stand for a later reset than the one that is shown.
        preview: async (response) => {
          undone = await affectedBy(group, filter, response);
          return undoPreview(undone);
        },
        result: (response) => result(group, filter, response, undone),
      };
    },
  };
}

/** @param {PartitionInfo[]} affected */
function undoPreview(affected) {
  const { actor, reason, to } = affected.at(0)?.offset_reset ?? {};
  const advice =
    "The skipped record was kept. To repeat no other record, retry it under Dead letters instead. " +
    "If it is not listed there, it has already been retried or discarded.";

  return [
    actor && h("p", {}, `Undoes the ${to?.past === undefined ? "reset" : "skip"} by ${actor}: “${reason}”`),
    ...offsetList(affected.map(undoRow), "about "),
    h("p.note", {}, ESTIMATED),
    repeatedNote(affected.map(repeatedByUndo)),
    affected.some((info) => info.offset_reset?.kept) && h("p", {}, h("strong", {}, advice)),
  ];
}

/**
 * @param {PartitionInfo} info
 * @returns {Row}
 */
function undoRow(info) {
  const to = info.offset_reset?.found?.from;
  return to === undefined ? { info, note: "cancels the reset" } : { info, from: info.committed, to };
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
 * The action that skips the record which a diagnosis blames, or else the first one of a stalled partition.
 * @param {string} group
 * @param {Diagnosis | undefined} diagnosis
 * @param {number} [committed] The offset of that partition.
 * @returns {Action | undefined}
 */
export function skipRecord(group, diagnosis, committed) {
  if (!diagnosis) return undefined;

  const { partition: name, problem, skip_offset: blamed } = diagnosis;
  const past = blamed ?? (STALLS.includes(problem) ? committed : undefined);
  if (past === undefined) return undefined;

  const doubt = "It is the first unprocessed record, and may be valid: the cause can be a later one, or an outage.";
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
        preview: [
          h("p", {}, `Skips 1 record. ${keeping(overview.summary.keeps_skipped_records)}`),
          blamed === undefined && h("p", {}, h("strong", {}, doubt)),
        ],
        result: (response) => result(group, filterOf(info), response, []),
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
    effect:
      "Each partition is revoked, and its next owner continues at the new offset. Skipped records are not kept; " +
      "to keep a record that blocks its partition, use Skip in that partition's panel.",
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
 * @param {Filter} filter
 * @param {Target} to
 * @returns {Promise<Plan>}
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
    result: (response) => result(group, filter, response, []),
  };
}

/**
 * @param {PartitionInfo[]} partitions
 * @param {Target} to
 */
function preview(partitions, to) {
  const place = to.since_unix_ms === undefined ? to.earliest && "earliest" : new Date(to.since_unix_ms).toISOString();
  const rows = partitions.map((info) => {
    const offset = to.earliest ? 0 : to.latest ? info.end_offset : to.at;
    return { info, from: info.committed, to: offset, place };
  });

  // The coordinator does not know where the log of a paused partition ends.
  const mayPassEnd = rows.some((row) => row.info.end_offset === undefined && shiftOf(row) > 0);
  // A time is taken to lie before the offset.
  const repeated = rows.map((row) => (shiftOf(row) >= 0 ? 0 : row.info.finished_count));
  return [
    ...offsetList(rows, "about "),
    (to.latest || mayPassEnd) && h("p", {}, h("strong", {}, to.latest ? UNTIL_CONFIRMED : UNTIL_APPLIED)),
    h("p.note", {}, to.since_unix_ms === undefined ? ESTIMATED : "Only the owners can look up the offsets of a time."),
    !to.latest && repeatedNote(repeated),
  ];
}

/**
 * What the owners have done with a request so far.
 * @param {string} group
 * @param {Filter} filter
 * @param {OperatorResponse} response
 * @param {PartitionInfo[]} undone For an undo, its partitions before it.
 */
async function result(group, filter, response, undone) {
  const cancelled = new Set(undone.filter((info) => undoRow(info).note).map(partitionName));
  const partitions = await affectedBy(group, filter, response);
  const rows = partitions.map((info) =>
    cancelled.has(partitionName(info)) ? { info, note: "the reset is cancelled" } : resultRow(info, response),
  );

  const isPending = rows.some(({ note }) => note?.startsWith(PENDING));
  const last = rows.length === 1 && !rows[0].note ? rows[0].info.offset_reset : undefined;
  const isSkipped = last?.to.past !== undefined && shiftOf(rows[0]) !== 0;
  const wanted = last?.to.at ?? rows[0]?.to;
  const content = [
    ...offsetList(rows, ""),
    wanted !== rows[0]?.to && h("p", {}, `Offset ${wanted} is outside the log, so its nearer end was used.`),
    isSkipped && h("p", {}, last.kept ? "The record is kept as a dead letter." : "The record was not kept."),
    repeatedNote(rows.map(({ info, note }) => (note ? 0 : (info.offset_reset?.cleared_count ?? 0)))),
    h("p.note", {}, isPending ? "The next owners apply the rest, also if you close this dialog." : BY_OFFSETS),
  ];
  return { content, isPending };
}

/**
 * @param {PartitionInfo} info
 * @param {OperatorResponse} response
 * @returns {Row}
 */
function resultRow(info, { request_id, index }) {
  const last = info.offset_reset;
  if (last?.request_id === request_id && last.done) return { info, ...last.found };

  const isReplaced = last && last.request_id !== request_id && last.asked_revision > index;
  return { info, note: isReplaced ? "replaced by a later reset" : pendingNote(info) };
}

/** @param {PartitionInfo} info */
function pendingNote({ paused, state }) {
  if (paused) return `${PENDING} until the partition is resumed`;
  if (state === "OWNERSHIP_STATE_REVOKING") return `${PENDING} until the owner's call ends, or its drain deadline`;
  return PENDING;
}

/**
 * @param {string} group
 * @param {Filter} filter
 * @param {OperatorResponse} response
 */
async function affectedBy(group, filter, { moves }) {
  const names = new Set(moves.map(partitionName));
  const page = await call("Ownership/QueryGroup", { group, ...filter, limit: PARTITIONS_MAX });
  if (page.next) throw new Error(`This group has more than ${number(PARTITIONS_MAX)} partitions. Use tenure offsets.`);

  return page.partitions.filter((info) => !info.replaced && names.has(partitionName(info)));
}

/** @param {PartitionInfo} info */
function filterOf({ partition }) {
  return { topic: partition.topic_id, index: partition.index };
}

/**
 * @param {Row[]} rows
 * @param {string} qualifier Precedes each count.
 */
function offsetList(rows, qualifier) {
  const list = table(
    [
      { title: "Partition", cell: (row) => partitionName(row.info) },
      { title: "From", numeric: true, cell: (row) => !row.note && number(row.from) },
      { title: "To", numeric: true, cell: (row) => !row.note && (row.place ?? number(row.to)) },
      { title: "Effect", cell: (row) => effect([row], qualifier) },
    ],
    rows.slice(0, PREVIEW_ROWS_MAX),
  );
  const summary = `${count(rows.length, "partition")}: ${effect(rows, qualifier)}.`;
  return [h("p", {}, h("strong", {}, summary)), list, omittedRows(rows.length)];
}

/**
 * @param {Row[]} rows
 * @param {string} qualifier
 */
function effect(rows, qualifier) {
  /** @param {number} sign */
  const total = (sign) => rows.reduce((sum, row) => sum + Math.max(0, sign * shiftOf(row) || 0), 0);
  const notes = rows.map((row) => row.note ?? (Number.isNaN(shiftOf(row)) && "the count is not known yet"));
  const parts = [
    total(1) > 0 && `skips ${qualifier}${count(total(1), "offset")}`,
    total(-1) > 0 && `repeats ${qualifier}${count(total(-1), "offset")}`,
    ...new Set(notes),
  ];
  return parts.filter(Boolean).join("; ") || "no change";
}

/** @param {Row} row */
function shiftOf({ from, to }) {
  return (to ?? NaN) - (from ?? NaN);
}
