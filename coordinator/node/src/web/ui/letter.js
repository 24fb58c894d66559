// One dead letter. Its producer chooses every byte, so all of it is shown as text.

/** @import { Excerpt, Letter, LetterPage } from "./protocol.js" */

import { h } from "./dom.js";
import { number } from "./format.js";

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @param {Letter} letter */
export function letterName({ topic, partition, offset }) {
  return `${topic}/${partition}@${offset}`;
}

/**
 * @param {Letter} letter
 * @param {LetterPage} page
 */
export function reasonOf({ reason, reason_cut }, { reasons_withheld }) {
  if (reasons_withheld) return h("span.muted", {}, "withheld");
  return h("div.letter-text", {}, reason, reason_cut && h("span.tag", {}, "cut"));
}

/** @param {LetterPage} page The response for one ID. */
export function letterContent(page) {
  const letter = page.letters.at(0);
  if (!letter) return h("p.empty", {}, "The letter is no longer stored.");

  const record = page.records_withheld
    ? { Record: "Withheld. A service reports keys, headers and values with TENURE_REPORT_RECORDS=on." }
    : { Key: excerpt(letter.key), Headers: headerList(letter), Value: excerpt(letter.value) };
  const facts = Object.entries({ ID: letter.id, Reason: reasonOf(letter, page), ...record });
  const rows = facts.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]);
  return h("div.stack", { id: "letter" }, h("h3", {}, letterName(letter)), h("dl", {}, rows));
}

/** @param {Letter} letter */
function headerList({ headers, headers_omitted }) {
  if (headers_omitted) return "Omitted, because they are too large.";

  const lines = headers.map(({ name, value }) => h("div", {}, name, value !== undefined && `: ${decode(value)}`));
  return lines.length > 0 ? h("div.letter-text", {}, lines) : h("span.muted", {}, "none");
}

/** @param {Excerpt | undefined} part */
function excerpt(part) {
  if (!part) return h("span.muted", {}, "none");

  const size = atob(part.data).length;
  const notice = `Cut to ${number(size)} of ${number(part.size_bytes)} bytes.`;
  return h("div", {}, h("div.letter-text", {}, decode(part.data)), size < part.size_bytes && h("p.note", {}, notice));
}

/**
 * Bytes that are not UTF-8 become hexadecimal digits.
 * @param {string} base64
 */
function decode(base64) {
  const bytes = Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
  try {
    return UTF8.decode(bytes);
  } catch {
    return `0x${Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
  }
}
