// Classifies health. Only these levels use red and green.

/** @import { ClusterNode, ClusterStatus, Diagnosis, GroupSummary, MemberInfo, NodeProblem, PartitionInfo } from "./protocol.js" */
/** @import { Child } from "./dom.js" */
/** @typedef {{ level: keyof typeof LEVELS, label: string }} Health */

import { h } from "./dom.js";
import { capitalize, count, words } from "./format.js";

/** Most urgent first. */
const LEVELS = { problem: "Needs attention", notice: "Temporary or intended", unknown: "Not measured", ok: "Healthy" };

/** @type {Health} */
const NOT_REPORTED = { level: "unknown", label: "Not reported" };

/**
 * The node gives the verdict. A group without one is never shown as healthy.
 * @param {GroupSummary} group
 * @returns {Health}
 */
export function groupHealth(group) {
  if (group.diagnosis) return diagnosed(group.diagnosis);
  return group.health === "HEALTH_HEALTHY" ? { level: "ok", label: "Healthy" } : NOT_REPORTED;
}

/**
 * @param {MemberInfo} member
 * @returns {Health}
 */
export function memberHealth(member) {
  if (member.diagnosis) return diagnosed(member.diagnosis);
  return member.lease_remaining_ms === undefined ? NOT_REPORTED : { level: "ok", label: "Healthy" };
}

/**
 * @param {PartitionInfo} info
 * @returns {Health}
 */
export function partitionHealth(info) {
  if (info.diagnosis) return diagnosed(info.diagnosis);
  if (!info.member) return { level: "notice", label: "Free" };
  return info.health === "HEALTH_HEALTHY" ? { level: "ok", label: "Running" } : NOT_REPORTED;
}

/**
 * @param {ClusterNode} node
 * @param {NodeProblem[]} problems Of all nodes.
 * @returns {Health}
 */
export function nodeHealth({ node, unreachable }, problems) {
  if (unreachable) return { level: "problem", label: "Unreachable" };

  const problem = problems.find((found) => found.node === node);
  if (problem) return { level: nodeProblemLevel(problem), label: capitalize(words(problem.kind)) };
  return unreachable === undefined ? { level: "unknown", label: "Unknown" } : { level: "ok", label: "Up" };
}

/**
 * `tenure cluster` also exits with 0 while a certificate is valid.
 * @param {NodeProblem} problem
 */
function nodeProblemLevel({ kind }) {
  return kind === "certificate_expiring" ? "notice" : "problem";
}

/**
 * @param {ClusterStatus} status
 * @returns {Health}
 */
export function clusterHealth({ node, leader, no_majority, nodes, problems }) {
  if (no_majority) return { level: "problem", label: "No majority" };
  if (leader !== node) return { level: "problem", label: "No leader" };

  const [worst] = nodes.toSorted((a, b) => urgency(nodeHealth(b, problems)) - urgency(nodeHealth(a, problems)));
  const { level, label } = nodeHealth(worst, problems);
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
 * The conclusion, the next step and the evidence, as `tenure why` prints them.
 * @param {Diagnosis | undefined} diagnosis
 * @param {Child} [tools]
 */
export function explanation(diagnosis, tools) {
  if (!diagnosis) return undefined;

  const [cause = diagnosis.cause, ...evidence] = diagnosis.cause_lines;
  const [next = diagnosis.next, ...alternatives] = diagnosis.next_lines;
  return advice(diagnosed(diagnosis).level, cause, next, [
    items(alternatives),
    evidence.length > 0 && h("h3", {}, "Evidence"),
    items(evidence),
    tools && h("p.shortcuts", {}, tools),
  ]);
}

/** @param {NodeProblem} problem */
export function nodeExplanation(problem) {
  return advice(nodeProblemLevel(problem), problem.message, problem.next);
}

/**
 * @param {string} level
 * @param {string} cause
 * @param {string} next
 * @param {Child} [rest]
 */
function advice(level, cause, next, rest) {
  return h(
    "div.diagnosis",
    { "data-level": level },
    h("strong", {}, cause),
    h("p", {}, "Next: ", withCommands(next)),
    rest,
  );
}

/** @param {string[]} lines */
function items(lines) {
  return h(
    "ul",
    {},
    lines.map((line) => h("li", {}, withCommands(line))),
  );
}

/** @param {string} line */
function withCommands(line) {
  // A quoted argument of a command may contain a backtick.
  const parts = line.split(/`((?:'[^']*'|"(?:\\.|[^"\\])*"|[^`'"])*)`/);
  return parts.map((text, index) => (index % 2 ? h("code", {}, text) : text));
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
