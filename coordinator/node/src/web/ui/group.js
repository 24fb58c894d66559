// The page of one group. It loads only the partitions that it shows.

/** @import { Span } from "./chart.js" */
/** @import { Activity, Caller, GroupOverview, GroupSummary, PartitionPage } from "./protocol.js" */
/** @typedef {{ overview: GroupOverview, activity: Activity, lanes: PartitionPage, rows: PartitionPage }} Data */

import { pause, rebalance, undo } from "./actions.js";
import { call } from "./api.js";
import { chart } from "./chart.js";
import { PARTITION_ORDERS, intentColumns, memberColumns, partitionColumns, topicColumns } from "./columns.js";
import { Details } from "./details.js";
import { actionButton } from "./dialog.js";
import { h } from "./dom.js";
import { EventLog } from "./events.js";
import { behind, compact, count, dateTime, duration, lag, number } from "./format.js";
import { badge, explanation, groupHealth } from "./health.js";
import { Letters } from "./letters.js";
import { option, setOptions } from "./location.js";
import { assignColors, noteHosts } from "./owners.js";
import { resetGroup, skipRecord, undoReset } from "./reset.js";
import { rolloutCard } from "./rollout.js";
import { Paging, table } from "./table.js";
import { timeline, visibleOwners } from "./timeline.js";
import { refresh } from "./updates.js";
import { button, card, searchBox, toggle } from "./widgets.js";

const PERIODS = { "1 min": 60_000, "5 min": 300_000, "15 min": 900_000, "1 h": 3_600_000, "24 h": 86_400_000 };
const LANE_ORDERS = { "Problems first": "Status", "By name": "Partition", "Last moved": "Changed" };
const SELECTIONS = { All: "", Problems: "problems", "With lag": "lagging" };
const SPAN_MS_MIN = 20_000;

export class GroupPage {
  /** @type {Data | undefined} */
  #data;
  #periodMs = PERIODS["15 min"];
  #search = option("filter");
  #selection = option("show");
  #lanes = new Paging(16, "Status");
  #rows = new Paging(
    25,
    Object.hasOwn(PARTITION_ORDERS, option("sort")) ? option("sort") : "Status",
    option("order") === "descending",
  );
  #topics = new Paging(10, "Lag", true);
  #members = new Paging(15, "Status");
  #intents = new Paging(10);
  #details = new Details();
  #events = new EventLog();
  #letters;

  /** @param {string} group */
  constructor(group) {
    this.group = group;
    this.#letters = new Letters(group);
  }

  async load() {
    const { group } = this;
    const { sortBy, descending } = this.#rows;
    setOptions({
      filter: this.#search,
      show: this.#selection,
      sort: sortBy === "Status" ? "" : sortBy,
      order: descending ? "descending" : "",
    });

    const [{ overview }, activity, lanes, rows] = await Promise.all([
      call("Ownership/QueryGroup", { group, overview: true }),
      call("Monitoring/Activity", { groups: [group], max_age_ms: this.#periodMs, details: true }),
      this.#loadPartitions(this.#lanes, true),
      this.#loadPartitions(this.#rows, false),
      this.#details.load(group),
    ]);
    this.#data = { overview, activity, lanes, rows };
    noteHosts(overview.members);
    this.#events.follow(overview);
  }

  stop() {
    this.#events.stop();
  }

  /** @param {Caller} caller */
  render({ role }) {
    const data = this.#data;
    if (!data) return undefined;

    const { overview } = data;
    const canOperate = role === "operator" || role === "admin";
    const span = this.#span(data);
    assignColors(
      new Set([...overview.members.map(({ member }) => member), ...visibleOwners(data.lanes.partitions, span)]),
    );
    this.#details.render(overview, canOperate);

    return [
      h(
        "div.bar",
        { id: "title" },
        h("h1", {}, this.group),
        badge(groupHealth(overview.summary)),
        canOperate && this.#actions(data),
      ),
      this.#explanation(overview.summary, canOperate),
      rolloutCard(this.group, overview.members, canOperate),
      overview.intents.length > 0 && this.#intentCard(data, canOperate),
      h(
        "div.bar",
        {},
        totals(overview.summary),
        h(
          "div.tools",
          {},
          toggle("Period", PERIODS, this.#periodMs, (ms) => this.#setPeriod(ms)),
        ),
      ),
      lastDeadLetter(overview.summary),
      this.#letters.render(overview.summary, canOperate),
      charts(data, span),
      this.#timelineCard(data, span),
      overview.topics.length > 1 && this.#topicCard(data),
      this.#memberCard(data),
      this.#partitionCard(data),
      this.#events.render(),
    ];
  }

  /**
   * @param {Paging} paging
   * @param {boolean} history
   */
  #loadPartitions({ sortBy, descending, skip, limit }, history) {
    const order = PARTITION_ORDERS[sortBy];
    return call("Monitoring/SearchPartitions", {
      group: this.group,
      search: this.#search,
      only_problems: this.#selection === "problems",
      only_lagging: this.#selection === "lagging",
      order,
      descending,
      skip,
      limit,
      history,
    });
  }

  /** @param {number} ms */
  #setPeriod(ms) {
    this.#periodMs = ms;
    refresh();
  }

  /**
   * The selected period, without the time before the first data.
   * @param {Data} data
   */
  #span({ activity, lanes }) {
    const to = activity.now_unix_ms;
    const firstGrants = lanes.partitions.map(({ grants }) => grants.at(0)?.granted_unix_ms ?? to);
    const first = Math.min(to - SPAN_MS_MIN, activity.groups[0].samples.at(0)?.time_unix_ms ?? to, ...firstGrants);
    return { from: Math.max(to - this.#periodMs, first), to };
  }

  /** @param {Data} data */
  #actions({ overview, rows }) {
    const { group } = this;
    const paused = overview.intents.find(({ kind, topic }) => kind === "pause" && !topic);
    const topics = new Set(overview.topics.map(({ topic }) => topic));

    const actions = [
      paused ? undo(group, paused) : pause(group),
      rebalance(group),
      resetGroup(group, [...topics].sort()),
    ];
    if (rows.partitions.some(({ info }) => info.offset_reset)) actions.push(undoReset(group));
    return h("div.tools", {}, actions.map(actionButton));
  }

  #filter() {
    return searchBox("Filter by partition or owner", this.#search, (text) => this.#select(text, this.#selection));
  }

  /**
   * @param {string} search
   * @param {string} selection
   */
  #select(search, selection) {
    [this.#search, this.#selection] = [search, selection];
    this.#lanes.skip = 0;
    this.#rows.set();
  }

  /**
   * @param {GroupSummary} summary
   * @param {boolean} canOperate
   */
  #explanation({ group, diagnosis }, canOperate) {
    const [name, skip] = [diagnosis?.partition, skipRecord(group, diagnosis)];
    const tools = name && [
      button(`Show ${name}`, () => void this.#details.openPartition(group, name)),
      canOperate && skip && actionButton(skip),
    ];
    return explanation(diagnosis, tools);
  }

  /** @param {Data} data */
  #topicCard({ overview: { topics } }) {
    const columns = topicColumns(topics, (topic) => this.#select(topic, this.#selection));
    const list = table(columns, this.#topics.select(topics, columns), this.#topics);
    return card("topics", "Topics", undefined, list, this.#topics.pager(topics.length));
  }

  /**
   * @param {Data} data
   * @param {boolean} canOperate
   */
  #intentCard({ overview: { intents } }, canOperate) {
    const columns = intentColumns(this.group, canOperate);
    return card(
      "intents",
      "Active intents",
      undefined,
      table(columns, this.#intents.select(intents, columns)),
      this.#intents.pager(intents.length),
    );
  }

  /**
   * @param {Data} data
   * @param {Span} span
   */
  #timelineCard({ lanes, activity }, span) {
    const order = toggle("Order", LANE_ORDERS, this.#lanes.sortBy, (sortBy) =>
      this.#lanes.set({ sortBy, descending: sortBy === "Changed" }),
    );
    const since = activity.since_unix_ms;
    return card(
      "timeline",
      "Ownership timeline",
      [this.#filter(), order],
      lanes.total > 0
        ? timeline(lanes.partitions, activity.groups[0].refusals, span, (info) => this.#details.open(info))
        : h("p.empty", {}, "No partitions."),
      since > span.from &&
        h(
          "p.note",
          {},
          `Charts and refusals are recorded since the election of the Raft leader on ${dateTime(since)}.`,
        ),
      this.#lanes.pager(lanes.total),
    );
  }

  /** @param {Data} data */
  #memberCard({ overview: { members }, activity }) {
    const columns = memberColumns(members, activity.groups[0], this.#details);
    const list =
      members.length > 0
        ? table(columns, this.#members.select(members, columns), this.#members)
        : h("p.empty", {}, "No members.");
    return card("members", "Members", undefined, list, this.#members.pager(members.length));
  }

  /** @param {Data} data */
  #partitionCard({ activity, rows }) {
    const infos = rows.partitions.map(({ info }) => info);
    const columns = partitionColumns(infos, activity.now_unix_ms, this.#details);
    const list = rows.total > 0 ? table(columns, infos, this.#rows) : h("p.empty", {}, "No partitions.");
    const selection = toggle("Show", SELECTIONS, this.#selection, (value) => this.#select(this.#search, value));
    return card("partitions", "Partitions", [this.#filter(), selection], list, this.#rows.pager(rows.total));
  }
}

/** @param {GroupSummary} summary */
function totals({ members, partitions, unowned, revoking, paused, not_advancing }) {
  const parts = [count(members, "member"), count(partitions, "partition")];
  for (const [state, value] of Object.entries({ unowned, revoking, paused, stalled: not_advancing })) {
    if (value) parts.push(`${number(value)} ${state}`);
  }
  return h("p.muted", { id: "totals" }, parts.join(" · "));
}

/** @param {GroupSummary} summary */
function lastDeadLetter({ dead_letters: letters, diagnosis }) {
  if (!letters?.count || diagnosis?.problem === "dead-letters") return undefined;

  const last = `${letters.last_record}, ${duration(letters.last_ago_ms)} ago`;
  const reason = letters.last_reason && `: ${letters.last_reason}`;
  return h(
    "p.note",
    {},
    `${count(letters.count, "dead letter")} since the members started. The last was ${last}${reason}`,
  );
}

/**
 * @param {Data} data
 * @param {Span} span
 */
function charts({ overview: { summary }, activity }, span) {
  const [{ samples }] = activity.groups;
  const rate = samples.at(-1)?.records_per_second;
  const oldest = summary.lag?.waiting_ms ? `, oldest ${behind(summary.lag)}` : "";
  return h(
    "div.charts",
    {},
    card(
      "lag",
      "Lag",
      h("p.figure", {}, h("b", {}, lag(summary.lag)), summary.lag && ` records${oldest}`),
      chart(samples, "lag_records", span),
    ),
    card(
      "throughput",
      "Throughput",
      h("p.figure", {}, h("b", {}, compact(rate)), rate !== undefined && " records/s"),
      chart(samples, "records_per_second", span),
    ),
  );
}
