// The columns of the tables on a group's page.

/** @import { Details } from "./details.js" */
/** @import { GroupActivity, Intent, MemberInfo, PartitionInfo, TopicInfo } from "./protocol.js" */
/** @import { Column } from "./table.js" */

import { subjectOf, undo } from "./actions.js";
import { actionButton } from "./dialog.js";
import { h } from "./dom.js";
import {
  UNKNOWN,
  behind,
  capitalize,
  compact,
  count,
  duration,
  number,
  partitionName,
  position,
  shortEpoch,
} from "./format.js";
import { badge, memberHealth, partitionHealth, urgency } from "./health.js";
import { ownerLabel, ownerName } from "./owners.js";
import { versionOf } from "./rollout.js";
import { lagBar, linkButton } from "./widgets.js";

/** @type {Record<string, string>} The `PartitionOrder` of each sortable column. */
export const PARTITION_ORDERS = {
  Partition: "PARTITION_ORDER_UNSPECIFIED",
  Status: "PARTITION_ORDER_STATE",
  Owner: "PARTITION_ORDER_OWNER",
  Epoch: "PARTITION_ORDER_EPOCH",
  Position: "PARTITION_ORDER_POSITION",
  Lag: "PARTITION_ORDER_LAG",
  Changed: "PARTITION_ORDER_CHANGED",
};

/**
 * @param {PartitionInfo[]} rows
 * @param {number} now
 * @param {Details} details
 * @returns {Column<PartitionInfo>[]}
 */
export function partitionColumns(rows, now, details) {
  /** @type {Column<PartitionInfo>[]} */
  const columns = [
    { title: "Partition", cell: (info) => linkButton(partitionName(info), () => details.open(info)) },
    { title: "Status", cell: (info) => badge(partitionHealth(info)) },
    {
      title: "Owner",
      optional: true,
      cell: (info) => [info.member ? ownerLabel(info.member) : "none", info.pinned && h("span.tag", {}, "pinned")],
    },
    { title: "Lag", numeric: true, cell: (info) => lagBar(info.lag, rows) },
    { title: "Oldest unread", numeric: true, optional: true, cell: (info) => behind(info.lag) },
    { title: "Position", numeric: true, optional: true, cell: (info) => position(info) },
    { title: "End", numeric: true, optional: true, cell: (info) => number(info.end_offset) },
    {
      title: "Epoch",
      numeric: true,
      optional: true,
      cell: ({ epoch }) => epoch > 0 && h("span", { title: epoch }, shortEpoch(epoch)),
    },
    {
      title: "Changed",
      numeric: true,
      optional: true,
      cell: (info) => info.epoch > 0 && `${duration(now - info.since_unix_ms)} ago`,
    },
  ];
  return columns.map((column) => ({ ...column, sortable: column.title in PARTITION_ORDERS }));
}

/**
 * @param {MemberInfo[]} members
 * @param {GroupActivity} activity
 * @param {Details} details
 * @returns {Column<MemberInfo>[]}
 */
export function memberColumns(members, activity, details) {
  const rates = new Map(activity.members.map(({ member, records_per_second }) => [member, records_per_second]));
  return [
    {
      title: "Member",
      key: ({ member }) => member,
      cell: ({ member }) => linkButton(ownerLabel(member), () => details.open(member)),
    },
    { title: "Status", key: (info) => -urgency(memberHealth(info)), cell: (info) => badge(memberHealth(info)) },
    {
      title: "Lag",
      numeric: true,
      key: ({ lag }) => lag?.records,
      cell: ({ lag, owned }) => owned > 0 && lagBar(lag, members),
    },
    {
      title: "Records/s",
      numeric: true,
      optional: true,
      key: ({ member }) => rates.get(member),
      cell: ({ member }) => compact(rates.get(member)),
    },
    {
      title: "Partitions",
      numeric: true,
      optional: true,
      key: ({ owned }) => owned,
      cell: ({ owned }) => number(owned),
    },
    {
      title: "Lease left",
      numeric: true,
      optional: true,
      cell: ({ lease_remaining_ms: ms }) => (ms === undefined ? UNKNOWN : duration(ms)),
    },
    { title: "Version", optional: true, cell: versionOf },
    { title: "Client", optional: true, cell: ({ client }) => h("span.muted", {}, client) },
  ];
}

/**
 * @param {TopicInfo[]} topics
 * @param {(topic: string) => void} onSelect
 * @returns {Column<TopicInfo>[]}
 */
export function topicColumns(topics, onSelect) {
  return [
    { title: "Topic", key: ({ topic }) => topic, cell: ({ topic }) => linkButton(topic, () => onSelect(topic)) },
    { title: "Lag", numeric: true, key: ({ lag }) => lag?.records, cell: ({ lag }) => lagBar(lag, topics) },
    { title: "Oldest unread", numeric: true, optional: true, cell: ({ lag }) => behind(lag) },
    { title: "Partitions", numeric: true, cell: (topic) => number(topic.partition_count) },
  ];
}

/**
 * @param {string} group
 * @param {boolean} canOperate
 * @returns {Column<Intent>[]}
 */
export function intentColumns(group, canOperate) {
  return [
    { title: "Intent", cell: describeIntent },
    { title: "Set by", cell: ({ actor, reason }) => h("span.wrap", {}, `${actor}: ${reason}`) },
    {
      title: "Ends",
      optional: true,
      cell: ({ ends_in_ms: ms }) => (ms === undefined ? "when undone" : `in ${duration(ms)}`),
    },
    { title: "", numeric: true, cell: (intent) => canOperate && actionButton(undo(group, intent)) },
  ];
}

/** @param {Intent} intent */
function describeIntent(intent) {
  return h(
    "span.wrap",
    {},
    h("strong", {}, capitalize(intent.kind)),
    ` ${subjectOf(intent)}`,
    intent.kind === "pin" && ` to ${ownerName(intent.member)}`,
    intent.kind === "cap" && ` at ${count(intent.most, "partition")}`,
    intent.yields_to && h("p.muted", {}, `Overridden by ${intent.yields_to}`),
  );
}
