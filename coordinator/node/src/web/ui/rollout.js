// Compares the new members of a group with the settled ones.

/** @import { MemberInfo } from "./protocol.js" */

import { acceptRelease } from "./actions.js";
import { actionButton } from "./dialog.js";
import { h } from "./dom.js";
import { UNKNOWN, count, number } from "./format.js";
import { badge } from "./health.js";
import { card } from "./widgets.js";

/** @type {Record<string, (members: MemberInfo[]) => string>} */
const FIGURES = {
  Records: (members) => total(members, "records"),
  "Failed for 10 s": (members) => total(members, "failures"),
  "Letters and deferrals": (members) => total(members, "setbacks"),
  "Handler time": handlerTime,
};

/**
 * @param {string} group
 * @param {MemberInfo[]} members
 * @param {boolean} canOperate
 */
export function rolloutCard(group, members, canOperate) {
  const fresh = members.filter(({ rollout }) => rollout?.is_new);
  const settled = members.filter(({ rollout }) => rollout && !rollout.is_new);
  if (fresh.length === 0) return undefined;

  const isHalted = fresh.some(({ rollout }) => rollout?.halt);
  const tools = [
    badge(isHalted ? { level: "problem", label: "Halted" } : { level: "notice", label: "In progress" }),
    isHalted && canOperate && actionButton(acceptRelease(group)),
  ];

  // The errors of one new version must not be taken for those of another.
  const versions = [...new Set(fresh.map(versionOf))];
  const sides = versions.map((version) =>
    side(
      "new",
      fresh.filter((member) => versionOf(member) === version),
    ),
  );
  return card("rollout", "Rollout", tools, h("div.sides", {}, sides, side("settled", settled)));
}

/** @param {MemberInfo} member */
export function versionOf({ labels }) {
  return labels.labels.find(({ name }) => /(^|\/)version$/.test(name))?.value;
}

/**
 * @param {string} status
 * @param {MemberInfo[]} members
 */
function side(status, members) {
  const versions = [...new Set(members.map(versionOf))].filter(Boolean).join(", ");
  const error = members.map(({ rollout }) => rollout?.last_error).find(Boolean);
  const figures = Object.entries(FIGURES).map(([name, of]) => [h("dt", {}, name), h("dd", {}, of(members))]);

  return h(
    "div",
    {},
    h("h3", {}, versions && `Version ${versions}: `, count(members.length, `${status} member`)),
    h("p", {}, error ?? "No error"),
    h("dl", {}, figures),
  );
}

/**
 * @param {MemberInfo[]} members
 * @param {"records" | "failures" | "setbacks"} figure
 */
function total(members, figure) {
  return number(members.reduce((sum, { rollout }) => sum + (rollout?.[figure] ?? 0), 0));
}

/** @param {MemberInfo[]} members */
function handlerTime(members) {
  const times = members.flatMap(({ handler_us }) => handler_us ?? []);
  if (times.length === 0) return UNKNOWN;

  const meanUs = times.reduce((sum, time) => sum + time) / times.length;
  return `${(meanUs / 1000).toFixed(1)} ms`;
}
