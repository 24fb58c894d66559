// Changes of ownership, and their undo.

/** @import { Action, Values } from "./dialog.js" */
/** @import { Intent, MemberInfo, PartitionInfo } from "./protocol.js" */

import { selectField } from "./dialog.js";
import { h } from "./dom.js";
import { capitalize, partitionName } from "./format.js";
import { ownerName } from "./owners.js";

const UNDO = {
  pin: "Unpin",
  pause: "Resume",
  freeze: "Unfreeze",
  drain: "Undrain",
  cordon: "Uncordon",
  cap: "Uncap",
  fence: "Unfence",
};

const RESTRICTIONS = {
  drain: "The member releases all its partitions and gets no new ones.",
  cordon: "The member keeps its partitions and gets no new ones.",
  cap: "The member owns at most this many partitions.",
};

/**
 * @param {string} group
 * @param {PartitionInfo} [info] Omitted: the whole group.
 * @returns {Action}
 */
export function pause(group, info) {
  return {
    verb: "Pause",
    subject: info ? partitionName(info) : group,
    effect: "A paused partition has no owner and is not read. Its offset is kept.",
    method: "Operator/ChangeIntent",
    fields: durationField,
    plan: (values) => ({ request: { group, kind: "pause", partition: info?.partition, ...lasting(values) } }),
  };
}

/**
 * @param {string} group
 * @param {PartitionInfo} info
 * @param {MemberInfo[]} members
 * @returns {Action}
 */
export function move(group, info, members) {
  const others = members.filter(({ member, draining }) => member !== info.member && !draining);
  const options = others.map(({ member, owned }) => [member, `${ownerName(member)}, owns ${owned}`]);
  if (info.member) options.push([info.member, `${ownerName(info.member)}, current owner`]);

  return {
    verb: "Move",
    subject: partitionName(info),
    effect: "The partition is pinned to the member. Rebalancing does not move it until the pin ends.",
    method: "Operator/Move",
    fields: () => [selectField("To member", "member", options), durationField()],
    plan: (values) => ({ request: { group, partition: info.partition, to_member: values.member, ...lasting(values) } }),
  };
}

/**
 * @param {string} group
 * @param {keyof typeof RESTRICTIONS} kind
 * @param {MemberInfo} info
 * @returns {Action}
 */
export function restrict(group, kind, { member, owned }) {
  const limit = { name: "most", type: "number", min: 1, required: true, value: Math.max(1, owned) };
  return {
    verb: capitalize(kind),
    subject: ownerName(member),
    effect: RESTRICTIONS[kind],
    method: "Operator/ChangeIntent",
    fields: () => [kind === "cap" && h("label", {}, "Partitions", h("input", limit)), durationField()],
    plan: (values) => ({ request: { group, kind, member, most: Number(values.most ?? 0), ...lasting(values) } }),
  };
}

/**
 * @param {string} group
 * @returns {Action}
 */
export function rebalance(group) {
  return {
    verb: "Rebalance",
    subject: group,
    effect: "Spreads each topic evenly over the members. Pins are kept.",
    method: "Operator/Rebalance",
    plan: () => ({ request: { group } }),
  };
}

/**
 * @param {string} group
 * @returns {Action}
 */
export function acceptRelease(group) {
  return {
    verb: "Accept release",
    subject: group,
    effect: "Lets the rollout continue. The new members get their share, and become ready.",
    method: "Operator/AcceptRelease",
    plan: () => ({ request: { group } }),
  };
}

/**
 * @param {string} group
 * @param {Intent} intent
 * @returns {Action}
 */
export function undo(group, intent) {
  const { kind, partition, topic, member, instance_id, label } = intent;
  const subject = partition ? { partition } : { topic, member, instance_id, label };
  return {
    verb: UNDO[kind],
    subject: subjectOf(intent),
    effect: `Ends the ${kind} that ${intent.actor} set: ${intent.reason}`,
    method: "Operator/ChangeIntent",
    plan: () => ({ request: { group, kind, lift: true, ...subject } }),
  };
}

/** @param {Intent} intent */
export function subjectOf(intent) {
  if (intent.label) return `members with ${intent.label.name}=${intent.label.value}`;
  if (intent.instance_id) return `instance ${intent.instance_id}`;
  return partitionName(intent) || ownerName(intent.member) || "all partitions";
}

function durationField() {
  return selectField("Duration", "minutes", [
    ["0", "Until it is undone"],
    ["15", "15 minutes"],
    ["60", "1 hour"],
    ["1440", "24 hours"],
  ]);
}

/** @param {Values} values */
function lasting({ minutes }) {
  return { lasts_ms: Number(minutes) * 60_000 };
}
