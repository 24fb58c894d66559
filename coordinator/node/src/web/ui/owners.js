// Gives each owner a color that stays the same while the owner is shown.

/** @import { MemberInfo } from "./protocol.js" */

import { h } from "./dom.js";

/** No red and no green: those mean health. */
const PALETTE = [
  "#6ea8fe",
  "#ecc05f",
  "#b79cf7",
  "#67d4ee",
  "#eba6e2",
  "#c7a888",
  "#9fadc4",
  "#8b8ff5",
  "#e6e08a",
  "#bcd9fb",
];

/** @type {Map<string, string>} */
const colors = new Map();

/** @param {Set<string>} owners All owners on the page. */
export function assignColors(owners) {
  const uses = PALETTE.map(() => 0);
  for (const [owner, color] of colors) {
    if (owners.has(owner)) uses[PALETTE.indexOf(color)] += 1;
    else colors.delete(owner);
  }

  for (const owner of owners) {
    if (colors.has(owner)) continue;
    const leastUsed = uses.indexOf(Math.min(...uses));
    uses[leastUsed] += 1;
    colors.set(owner, PALETTE[leastUsed]);
  }
}

/** @param {string} owner */
export function ownerStyle(owner) {
  return `--owner: ${colors.get(owner) ?? "var(--muted)"};`;
}

/** @type {Map<string, string>} The hosts of the members that this page has seen. */
const hosts = new Map();

/** @param {MemberInfo[]} members */
export function noteHosts(members) {
  for (const { member, client } of members) hosts.set(member, client.replace(/:\d+$/, ""));
}

/**
 * A generated member ID tells nothing, so the host comes first.
 * @param {string} owner
 */
export function ownerName(owner) {
  const host = hosts.get(owner);
  return host && /^m-[0-9a-f]{16}/.test(owner) ? `${host} (${owner.slice(0, 6)})` : owner;
}

/** @param {string} owner */
export function ownerLabel(owner) {
  return h("span.owner", { style: ownerStyle(owner), title: owner }, ownerName(owner));
}
