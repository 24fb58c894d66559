// Follows the changes of one group, lists the newest, and refreshes the page when one arrives.

/** @import { Change, GroupOverview } from "./protocol.js" */

import { watch } from "./api.js";
import { h } from "./dom.js";
import { capitalize, dateTime, partitionName, words } from "./format.js";
import { ownerName } from "./owners.js";
import { refresh } from "./updates.js";
import { card } from "./widgets.js";

const EVENTS_MAX = 60;
const PAST_REVISIONS = 5_000;

/** One revision of a larger group can hold too many changes to download. */
const PARTITIONS_MAX = 10_000;

export class EventLog {
  /** @type {{ time: number, change: Change }[]} */
  #events = [];
  /** @type {AbortController | undefined} */
  #stream;
  #compacted = 0;
  #isTooLarge = false;

  /**
   * Opens the stream unless it is open.
   * @param {GroupOverview} overview
   */
  follow({ summary, revision }) {
    this.#isTooLarge = summary.partitions > PARTITIONS_MAX;
    if (this.#isTooLarge) this.stop();
    if (this.#isTooLarge || this.#stream) return;

    const from = Math.max(Math.min(this.#compacted, revision), revision - PAST_REVISIONS) + 1;
    this.#stream = new AbortController();
    this.#read(summary.group, from, this.#stream.signal)
      .catch((error) => console.debug("the watch ended; the next refresh reopens it", error))
      .finally(() => (this.#stream = undefined));
  }

  stop() {
    this.#stream?.abort();
  }

  render() {
    const items = this.#events
      .toReversed()
      .map(({ time, change }) => h("li", {}, h("time", {}, dateTime(time)), describe(change)));
    const empty = this.#isTooLarge ? "Use tenure watch to follow a group of this size." : "No recent events.";
    return card(
      "events",
      "Recent events",
      undefined,
      items.length > 0 && !this.#isTooLarge ? h("ul.log", { tabindex: 0 }, items) : h("p.empty", {}, empty),
    );
  }

  /**
   * @param {string} group
   * @param {number} from_revision
   * @param {AbortSignal} signal
   */
  async #read(group, from_revision, signal) {
    this.#events = [];
    for await (const { revision, compacted } of watch({ group, from_revision, findings: true }, signal)) {
      if (compacted) this.#compacted = compacted.list_from;
      if (compacted) refresh();
      if (!revision) continue;

      // One pause causes hundreds of changes, which must not displace it.
      const all = [...this.#events, ...revision.changes.map((change) => ({ time: revision.time_unix_ms, change }))];
      const actions = new Set(all.filter(({ change }) => change.operated).slice(-EVENTS_MAX));
      this.#events = all.filter((event, index) => actions.has(event) || index >= all.length - EVENTS_MAX);
      refresh();
    }
  }
}

/** @param {Change} change */
function describe(change) {
  const { kind, operated, cause, finding } = change;
  const member = ownerName(change.member);
  if (finding) return finding.cause;
  if (operated) {
    const { action, subject, target, actor, reason } = operated;
    const verb = capitalize(words(action.replace(/-letters$/, "")));
    return `${verb} ${subject.replace(/ \(selection \w+\)$/, "")} ${target && `to ${target}`} by ${actor}: ${reason}`;
  }
  if (!change.partition) return `${member} ${words(kind).replace("member ", "")}`;

  const preposition = { granted: "to", revoked: "from" }[words(kind)] ?? "by";
  return `${partitionName(change)} ${words(kind)} ${preposition} ${member}${words(kind) === "released" ? ` (${words(cause)})` : ""}`;
}
