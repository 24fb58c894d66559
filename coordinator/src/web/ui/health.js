// Classifies health. Only these levels use red and green.

/** @import { ClusterNode, ClusterStatus, Diagnosis, GroupSummary, MemberInfo, PartitionInfo } from "./protocol.js" */
/** @typedef {{ level: keyof typeof LEVELS, label: string }} Health */

import { h } from "./dom.js";
import { LAG_OLD_MS, capitalize, count, duration, words } from "./format.js";

/** Most urgent first. */
const LEVELS = { problem: "Needs attention", notice: "Temporary or intended", unknown: "Not measured", ok: "Healthy" };

const NODE_BEHIND_MS = 10_000;

/**
 * @param {GroupSummary} group
 * @returns {Health}
 */
export function groupHealth(group) {
  if (group.diagnosis) return diagnosed(group.diagnosis);
  if (group.members === 0) return { level: group.lag?.records ? "problem" : "notice", label: "No members" };
  if (group.not_advancing === undefined) return { level: "unknown", label: "Not reported" };
  if (!group.lag || group.lag.unknown > 0) return { level: "unknown", label: "Lag unknown" };
  if (group.lag.age_ms >= LAG_OLD_MS) return { level: "unknown", label: "Lag outdated" };
  return { level: "ok", label: "Healthy" };
}

/**
 * @param {MemberInfo} member
 * @returns {Health}
 */
export function memberHealth(member) {
  if (member.diagnosis) return diagnosed(member.diagnosis);
  if (member.lease_remaining_ms === undefined) return { level: "unknown", label: "Not reported" };
  return member.lag ? { level: "ok", label: "Healthy" } : { level: "unknown", label: "Lag unknown" };
}

/**
 * @param {PartitionInfo} info
 * @param {MemberInfo[]} members
 * @returns {Health}
 */
export function partitionHealth(info, members) {
  if (info.diagnosis) return diagnosed(info.diagnosis);
  if (!info.member) return { level: "notice", label: "Free" };
  if (info.error === undefined) return { level: "unknown", label: "Not reported" };

  // Lag is diagnosed per member. It applies to the partitions with at least half of an even share.
  const { diagnosis, lag, owned = 0 } = members.find(({ member }) => member === info.member) ?? {};
  const hasShare = lag && info.lag && 2 * owned * info.lag.records > lag.records;
  if (hasShare && (diagnosis?.problem === "lagging" || diagnosis?.problem === "backlog")) return diagnosed(diagnosis);
  return { level: "ok", label: "Running" };
}

/**
 * @param {ClusterNode} node
 * @returns {Health}
 */
export function nodeHealth({ unreachable, disk, clock_skew_ms, behind_for_ms = 0 }) {
  if (unreachable === undefined) return { level: "unknown", label: "Unknown" };
  if (unreachable) return { level: "problem", label: "Unreachable" };
  if (disk === "DISK_RESERVE" || disk === "DISK_FULL") return { level: "problem", label: "Disk full" };
  if (clock_skew_ms) return { level: "problem", label: `Clock off by ${duration(Math.abs(clock_skew_ms))}` };
  if (behind_for_ms > NODE_BEHIND_MS) return { level: "notice", label: `${duration(behind_for_ms)} behind` };
  return { level: "ok", label: "Up" };
}

/**
 * @param {ClusterStatus} status
 * @returns {Health}
 */
export function clusterHealth({ node, leader, no_majority, nodes }) {
  if (no_majority) return { level: "problem", label: "No majority" };
  if (leader !== node) return { level: "problem", label: "No leader" };

  const [worst] = nodes.toSorted((a, b) => urgency(nodeHealth(b)) - urgency(nodeHealth(a)));
  const { level, label } = nodeHealth(worst);
  return {
    level,
    label: level === "ok" ? `${count(nodes.length, "node")} up` : `Node ${worst.node}: ${label.toLowerCase()}`,
  };
}

/** @param {Health} health */
export function urgency({ level }) {
  return -Object.keys(LEVELS).indexOf(level);
}

/** @param {{ level: string, label: string }} health */
export function badge({ level, label }) {
  return h("span.badge", { "data-level": level }, label);
}

export function healthLegend() {
  return h(
    "footer.legend",
    {},
    "Legend:",
    Object.entries(LEVELS).map(([level, label]) => badge({ level, label })),
  );
}

/**
 * The cause and the next step, as `tenure why` prints them.
 * @param {Diagnosis | undefined} diagnosis
 */
export function explanation(diagnosis) {
  if (!diagnosis) return undefined;

  // A quoted argument of a command may contain a backtick.
  const parts = diagnosis.next.split(/`((?:'[^']*'|"(?:\\.|[^"\\])*"|[^`'"])*)`/);
  const next = parts.map((text, index) => (index % 2 ? h("code", {}, text) : text));
  return h(
    "div.diagnosis",
    { "data-level": diagnosed(diagnosis).level },
    h("strong", {}, diagnosis.cause),
    h("p", {}, "Next: ", next),
  );
}

/**
 * @param {Diagnosis} diagnosis
 * @returns {Health}
 */
function diagnosed({ problem, passes }) {
  const label = capitalize(words(problem));
  if (problem === "not-reported") return { level: "unknown", label };
  return { level: passes ? "notice" : "problem", label };
}
