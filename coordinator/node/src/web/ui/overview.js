// The first page: nodes, and groups with problems first.

/** @import { Activity, ClusterNode, ClusterStatus, GroupSummary } from "./protocol.js" */
/** @import { Column } from "./table.js" */

import { call } from "./api.js";
import { line } from "./chart.js";
import { h } from "./dom.js";
import { behind, compact, count, deadLetters, lag, number, storedLetters } from "./format.js";
import { badge, groupHealth, nodeExplanation, nodeHealth, urgency } from "./health.js";
import { option, setOptions } from "./location.js";
import { Paging, table } from "./table.js";
import { card, searchBox } from "./widgets.js";

const TREND_MS = 300_000;

export class OverviewPage {
  /** @type {GroupSummary[] | undefined} */
  #groups;
  /** @type {Activity | undefined} */
  #activity;
  #search = option("filter");
  #paging = new Paging(25, "Status");

  async load() {
    const { groups } = await call("Ownership/ListGroups");
    this.#groups = groups.sort((a, b) => problemLag(b) - problemLag(a));

    const shown = this.#paging.select(this.#matches(), this.#columns()).map(({ group }) => group);
    this.#activity = await call("Monitoring/Activity", { groups: shown, max_age_ms: TREND_MS });
  }

  render() {
    if (!this.#groups) return undefined;

    const [matches, columns] = [this.#matches(), this.#columns()];
    const problems = this.#groups.filter((group) => groupHealth(group).level === "problem").length;
    const title = count(this.#groups.length, "group") + (problems > 0 ? `, ${number(problems)} with problems` : "");
    const search = searchBox("Search groups", this.#search, (text) => {
      this.#search = text;
      setOptions({ filter: text });
      this.#paging.set();
    });

    const empty = this.#search ? "No group matches the search." : "A group appears here when its first member joins.";
    const list =
      matches.length > 0
        ? table(columns, this.#paging.select(matches, columns), this.#paging)
        : h("p.empty", {}, empty);
    return card("groups", title, search, list, this.#paging.pager(matches.length));
  }

  #matches() {
    const search = this.#search.trim().toLowerCase();
    return (
      this.#groups?.filter((group) => `${group.group} ${groupHealth(group).label}`.toLowerCase().includes(search)) ?? []
    );
  }

  /** @returns {Column<GroupSummary>[]} */
  #columns() {
    return [
      { title: "Group", key: ({ group }) => group, cell: groupLink },
      { title: "Status", key: (group) => -urgency(groupHealth(group)), cell: (group) => badge(groupHealth(group)) },
      { title: "Lag", numeric: true, key: (group) => group.lag?.records, cell: (group) => lag(group.lag) },
      { title: "Lag trend", optional: true, cell: ({ group }) => this.#sparkline(group) },
      {
        title: "Oldest unread",
        numeric: true,
        optional: true,
        key: (group) => group.lag?.waiting_ms,
        cell: (group) => behind(group.lag),
      },
      {
        title: "Records/s",
        numeric: true,
        optional: true,
        cell: ({ group }) => compact(this.#samples(group).at(-1)?.records_per_second),
      },
      {
        title: "Dead letters",
        numeric: true,
        optional: true,
        key: (group) => group.stored_letters?.count || group.dead_letters?.count,
        cell: ({ dead_letters: recent, stored_letters: stored }) =>
          stored?.count ? [recent && `${deadLetters(recent)} new, `, storedLetters(stored)] : deadLetters(recent),
      },
      {
        title: "Members",
        numeric: true,
        optional: true,
        key: ({ members }) => members,
        cell: ({ members }) => number(members),
      },
      {
        title: "Partitions",
        numeric: true,
        optional: true,
        key: ({ partitions }) => partitions,
        cell: ({ partitions }) => number(partitions),
      },
    ];
  }

  /** @param {string} name */
  #samples(name) {
    return this.#activity?.groups.find(({ group }) => group === name)?.samples ?? [];
  }

  /** @param {string} name */
  #sparkline(name) {
    if (!this.#activity) return undefined;

    const { now_unix_ms: to, since_unix_ms } = this.#activity;
    return h(
      "div.sparkline",
      {},
      line(this.#samples(name), "lag_records", { from: Math.max(to - TREND_MS, since_unix_ms), to }),
    );
  }
}

/** @param {ClusterStatus} status */
export function nodeList(status) {
  const cards = status.nodes.map((node) => nodeCard(node, status));
  return [h("section.nodes", { id: "nodes", "aria-label": "Nodes" }, cards), ...status.problems.map(nodeExplanation)];
}

/**
 * @param {ClusterNode} node
 * @param {ClusterStatus} status
 */
function nodeCard(node, { leader, problems }) {
  const role = node.node === leader ? "leader" : node.voter ? "follower" : "learner";
  return h(
    "div.card",
    {},
    h(
      "div.bar",
      {},
      h("h2", {}, `Node ${node.node}`, h("span.tag", {}, role)),
      h("div.tools", {}, badge(nodeHealth(node, problems))),
    ),
    h("p.muted", {}, node.client_address, node.version && ` · version ${node.version}`),
  );
}

/** @param {GroupSummary} summary */
function groupLink({ group, diagnosis }) {
  return h(
    "div.wrap",
    {},
    h("a", { href: `#${encodeURIComponent(group)}` }, group),
    diagnosis && h("p.cause", {}, diagnosis.cause_lines.at(0) ?? diagnosis.cause),
  );
}

/**
 * Groups without a diagnosis stay in the order of their names, so that their rows do not jump.
 * @param {GroupSummary} group
 */
function problemLag(group) {
  return group.diagnosis ? (group.lag?.records ?? 0) : 0;
}
