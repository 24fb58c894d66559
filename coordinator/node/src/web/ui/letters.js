// The dead letters of a group. Each list queries the service's database and is audited, so only a retry is polled.

/** @import { Action, Plan, Progress } from "./dialog.js" */
/** @import { GroupSummary, Letter, LetterPage, ReasonCount, StoredLetters } from "./protocol.js" */

/**
 * @typedef {object} View
 * @property {LetterPage} page
 * @property {string[]} tokens Those of the pages after the first, up to this one.
 * @property {ReasonCount[]} reasons
 * @property {ReasonCount} [reason] The selected one.
 * @property {LetterPage} [opened]
 * @property {number} loadedAt By `performance.now()`.
 */

import { call, messageOf } from "./api.js";
import { DRY_RUN, actionButton } from "./dialog.js";
import { h } from "./dom.js";
import { capitalize, count, dateTime, duration, number, storedLetters } from "./format.js";
import { letterContent, letterName, reasonOf } from "./letter.js";
import { table } from "./table.js";
import { redraw } from "./updates.js";
import { button, card, linkButton } from "./widgets.js";

const PAGE_SIZE = 20;
const REASONS_MAX = 10;
const EFFECTS = {
  Retry:
    "The service handles each letter again. Later records of its key may already be applied. One that fails returns to the list.",
  Discard: "Each letter is deleted permanently.",
};

export class Letters {
  /** @type {View | undefined} */
  #view;
  /** @type {Promise<View> | undefined} */
  #pending;
  #error = "";

  /** @param {string} group */
  constructor(group) {
    this.group = group;
  }

  /**
   * @param {GroupSummary} summary
   * @param {boolean} canOperate
   */
  render({ stored_letters: stored }, canOperate) {
    const view = canOperate ? this.#view : undefined;
    if (!stored?.count && !view) return undefined;

    return card(
      "letters",
      "Dead letters",
      canOperate && button(view ? "Reload" : "Show letters", () => this.#list([], view?.reason)),
      // The members count at other times than a list does, and one card must not show two totals.
      view && h("p", {}, `Listed on ${dateTime(view.page.as_of_unix_ms)}.`),
      view &&
        stored &&
        isOutdated(view, stored) &&
        h("p.error", {}, "The letters have changed since. Reload the list."),
      stored && !view && h("p", {}, `${capitalize(storedLetters(stored))}, counted ${duration(stored.age_ms)} ago.`),
      stored?.expires_in_ms !== undefined &&
        h("p", {}, `Retention may remove the oldest in ${duration(stored.expires_in_ms)}.`),
      !canOperate && h("p.note", {}, "Listing them requires the operator role."),
      this.#pending && h("p.muted", {}, "Loading…"),
      this.#error && h("p.error", { role: "alert" }, this.#error),
      view && view.reasons.length > 0 && this.#reasonTable(view),
      view && this.#letterTable(view),
      view?.opened && letterContent(view.opened),
    );
  }

  /** @param {View} view */
  #reasonTable({ reasons }) {
    /** @param {ReasonCount} row */
    const link = (row) => linkButton(h("div.letter-text", {}, row.reason || "none"), () => this.#list([], row));
    return table(
      [
        { title: "Most frequent reasons", cell: link },
        { title: "Letters", numeric: true, cell: (row) => number(row.count) },
      ],
      reasons,
    );
  }

  /** @param {View} view */
  #letterTable(view) {
    const { page, tokens, reason } = view;
    const scope = reason ? `with the reason “${reason.reason}”` : "of all reasons";
    const allReasons = button("All reasons", () => this.#list([]));
    if (page.total === 0) return h("p.empty", {}, `No letters${reason ? ` ${scope}` : ""}. `, reason && allReasons);

    const title = `${count(page.total, "letter")} ${scope}`;
    const listed = { reason_key: reason?.key, until_unix_ms: page.as_of_unix_ms };
    /** @param {Letter} letter */
    const rowActions = (letter) => this.#actions(letterName(letter), { ids: [letter.id] }, reason);
    const list = table(
      [
        { title: "Record", cell: (letter) => this.#link(view, letter) },
        { title: "Stored", optional: true, cell: (letter) => dateTime(letter.time_unix_ms) },
        { title: "Reason", cell: (letter) => reasonOf(letter, page) },
        ...(page.topic ? [] : [{ title: "Actions", cell: rowActions }]),
      ],
      page.letters,
    );
    const pager = [
      reason && allReasons,
      tokens.length > 0 && button("Previous", () => this.#list(tokens.slice(0, -1), reason)),
      page.next_page_token && button("Next", () => this.#list([...tokens, page.next_page_token], reason)),
    ];

    const actions =
      page.topic && reason
        ? h("p.note", {}, "Letters in a topic are retried or discarded together, under “All reasons”.")
        : this.#actions(`the letters ${scope}`, listed, reason);
    const heading = h("div.bar", {}, h("h3.letter-text", {}, title), actions);
    return h("div.stack", { id: "letter-list" }, heading, list, h("div.pager", {}, pager));
  }

  /**
   * @param {View} view
   * @param {Letter} letter
   */
  #link(view, letter) {
    const request = { group: this.group, selection: { ids: [letter.id] }, content: true };
    const open = () => void this.#open(view, request);
    return [linkButton(letterName(letter), open), letter.skipped && h("span.tag", {}, "skipped")];
  }

  /**
   * @param {View} view
   * @param {object} request
   */
  async #open(view, request) {
    await this.#show(call("Letters/List", request).then((opened) => ({ ...view, opened })));
    requestAnimationFrame(() => document.getElementById("letter")?.scrollIntoView({ block: "nearest" }));
  }

  /**
   * @param {string} subject
   * @param {object} selection
   * @param {ReasonCount} [reason] The list keeps this filter, so that its buttons never widen.
   */
  #actions(subject, selection, reason) {
    /** @type {(verb: "Retry" | "Discard") => Action} */
    const action = (verb) => ({
      verb,
      subject,
      effect: EFFECTS[verb],
      method: `Letters/${verb}`,
      plan: () => this.#plan(verb, selection, reason),
      onApplied: () => this.#list([], reason),
    });
    return h("div.tools", {}, actionButton(action("Retry")), actionButton(action("Discard")));
  }

  /**
   * @param {"Retry" | "Discard"} verb
   * @param {object} selection
   * @param {ReasonCount} [reason]
   * @returns {Promise<Plan>}
   */
  async #plan(verb, selection, reason) {
    const request = { group: this.group, selection };
    // A retry of letters in a topic responds with its result. In a table, it only makes them due.
    if (verb === "Discard" || this.#view?.page.topic) return { request };

    const { as_of_unix_ms } = await call("Letters/List", { ...request, limit: 1 });
    const letterResult = async () => {
      const progress = await retryProgress(this.group, as_of_unix_ms);
      if (!progress.isPending) this.#list([], reason);
      return progress;
    };
    return { request, letterResult };
  }

  /**
   * @param {string[]} tokens
   * @param {ReasonCount} [reason]
   */
  #list(tokens, reason) {
    void this.#show(load(this.group, tokens, reason));
  }

  /**
   * Shows a view when it has loaded, unless a later one was requested.
   * @param {Promise<View>} pending
   */
  async #show(pending) {
    this.#pending = pending;
    this.#error = "";
    redraw();

    const [result] = await Promise.allSettled([pending]);
    if (this.#pending !== pending) return;

    this.#pending = undefined;
    if (result.status === "fulfilled") this.#view = result.value;
    else this.#error = messageOf(result.reason);
    redraw();
  }
}

/**
 * Whether the members have counted another total after the list was loaded.
 * @param {View} view
 * @param {StoredLetters} stored
 */
function isOutdated({ page, reason, loadedAt }, { count: total, has_more, is_upper_bound, age_ms }) {
  const isComparable = !reason && !has_more && !is_upper_bound && performance.now() - age_ms > loadedAt;
  return isComparable && total !== page.total;
}

/**
 * What has become of the retried letters.
 * @param {string} group
 * @param {number} previewedMs The database's time before the retry.
 * @returns {Promise<Progress>}
 */
async function retryProgress(group, previewedMs) {
  const { changed: waiting } = await call("Letters/Undo", { group, all: true, context: DRY_RUN });
  if (waiting > 0) {
    const text = `The service has yet to handle ${count(waiting, "letter")}, also if you close this dialog.`;
    return { content: h("p", {}, text), isPending: true };
  }

  // MySQL and SQLite store whole seconds.
  const selection = { since_unix_ms: previewedMs - (previewedMs % 1_000) };
  const { total } = await call("Letters/List", { group, selection, limit: 1 });
  const content =
    total > 0
      ? h("p.error", {}, `The retry has ended. ${count(total, "letter")} failed again, or arrived meanwhile.`)
      : h("p", {}, "The retry has ended, and no letter has returned to the list.");
  return { content, isPending: false };
}

/**
 * @param {string} group
 * @param {string[]} tokens
 * @param {ReasonCount} [reason]
 * @returns {Promise<View>}
 */
async function load(group, tokens, reason) {
  const selection = { reason_key: reason?.key };
  const page = await call("Letters/List", { group, selection, limit: PAGE_SIZE, page_token: tokens.at(-1) });
  const loadedAt = performance.now();
  if (page.reasons_withheld || reason || tokens.length > 0) return { page, tokens, reason, reasons: [], loadedAt };

  const listed = { until_unix_ms: page.as_of_unix_ms };
  const { reasons } = await call("Letters/List", { group, selection: listed, by_reason: true, limit: REASONS_MAX });
  return { page, tokens, reasons, loadedAt };
}
