// The side panel of one partition or member.

/** @import { Action } from "./dialog.js" */
/** @import { Child } from "./dom.js" */
/** @import { Health } from "./health.js" */
/** @import { Diagnosis, Grant, GroupOverview, Intent, MemberInfo, PartitionInfo } from "./protocol.js" */
/** @typedef {{ title: string, health: Health, diagnosis?: Diagnosis, actions: Action[], body: Child }} Content */
/** @typedef {{ info: PartitionInfo, history?: { grants: Grant[], why: string }, removed?: boolean }} SelectedPartition */

import { move, pause, restrict, undo } from "./actions.js";
import { call, findPartition } from "./api.js";
import { actionButton } from "./dialog.js";
import { byId, h, render } from "./dom.js";
import { behind, dateTime, deadLetters, duration, grantLines, lag, number, partitionName, position } from "./format.js";
import { badge, explanation, memberHealth, partitionHealth } from "./health.js";
import { option, setOptions } from "./location.js";
import { ownerLabel, ownerName, ownerStyle } from "./owners.js";
import { resetPartition, skipRecord, undoReset } from "./reset.js";
import { redraw, refresh } from "./updates.js";
import { button } from "./widgets.js";

const panel = /** @type {HTMLDialogElement} */ (byId("details"));

export class Details {
  /** @type {SelectedPartition | string} A partition, or the name of a member. */
  #selected = "";
  #linked = { partition: option("partition"), member: option("member") };

  /** @param {PartitionInfo | string} subject */
  open(subject) {
    this.#selected = typeof subject === "string" ? subject : { info: subject };
    setOptions(typeof subject === "string" ? { member: subject } : { partition: partitionName(subject) });
    panel.onclose = () => !panel.open && setOptions({ partition: "", member: "" });
    redraw();
    panel.onclick = ({ target }) => target === panel && panel.close();
    panel.showModal();
    refresh();
  }

  /**
   * @param {string} group
   * @param {string} name TOPIC/INDEX.
   */
  async openPartition(group, name) {
    const info = await findPartition(group, name);
    if (info) this.open(info);
  }

  /** @param {string} group */
  async load(group) {
    const linked = this.#linked;
    this.#linked = { partition: "", member: "" };
    if (linked.partition) await this.openPartition(group, linked.partition);
    else if (linked.member) this.open(linked.member);

    const selected = this.#selected;
    if (!panel.open || typeof selected === "string") return;

    const { partition, since_unix_ms, pinned, paused } = selected.info;
    const page = await call("Ownership/QueryGroup", {
      group,
      topic: partition.topic_id,
      index: partition.index,
      limit: 1,
    });
    const info = page.partitions.at(0);
    selected.removed = !info;
    if (!info) return;

    // The explanation examines the whole group, so it is requested only after a change.
    if (!selected.history || info.since_unix_ms !== since_unix_ms || info.pinned !== pinned || info.paused !== paused)
      selected.history = await call("Ownership/History", { group, partition, explain: true });
    selected.info = info;
  }

  /**
   * @param {GroupOverview} overview
   * @param {boolean} canOperate
   */
  render(overview, canOperate) {
    const selected = this.#selected;
    const { title, health, diagnosis, actions, body } =
      typeof selected === "string" ? memberContent(selected, overview) : partitionContent(selected, overview);

    // On a narrow screen, the panel covers the page's warning.
    const warning = byId("error").textContent;
    const heading = h(
      "div.bar",
      {},
      h("h2", { id: "details-title" }, title),
      badge(warning ? { level: "unknown", label: "Not updated" } : health),
      h(
        "div.tools",
        {},
        button("Close", () => panel.close()),
      ),
    );
    render(
      panel,
      h(
        "div.stack",
        {},
        heading,
        h("p.error", {}, warning || undefined),
        explanation(diagnosis),
        canOperate && h("div.tools", {}, actions.map(actionButton)),
        body,
      ),
    );
  }
}

/**
 * @param {SelectedPartition} selected
 * @param {GroupOverview} overview
 * @returns {Content}
 */
function partitionContent({ info, history, removed }, { summary: { group }, members, intents }) {
  const title = partitionName(info);
  if (removed) return gone(title);

  const actions = intents.filter((intent) => partitionName(intent) === title).map((intent) => undo(group, intent));
  if (!info.paused && members.length > 0) actions.push(move(group, info, members));
  if (!info.paused) actions.push(pause(group, info));
  const skip = skipRecord(group, info.diagnosis, info.committed);
  if (skip) actions.unshift(skip);
  actions.push(resetPartition(group, info));
  if (info.offset_reset) actions.push(undoReset(group, info));

  const reset = info.offset_reset;
  const list = facts({
    Owner: info.member ? ownerLabel(info.member) : "none",
    "Last change": info.cause,
    Placement: history?.why,
    Error: info.error,
    Committed: info.committed !== undefined && number(info.committed),
    "Finished beyond it": info.finished_count > 0 && number(info.finished_count),
    Position: position(info),
    "End of log": number(info.end_offset),
    Lag: lag(info.lag),
    "Oldest unread": behind(info.lag),
    "Last reset": reset && (reset.done ? `from ${number(reset.found?.from)} to ${number(reset.found?.to)}` : "pending"),
    "Skipped record": reset?.done && reset.to.past !== undefined && (reset.kept ? "kept as a dead letter" : "not kept"),
  });
  const grants = h("ol.grants", {}, history?.grants.toReversed().map(grantItem));
  return {
    title,
    health: partitionHealth(info),
    diagnosis: info.diagnosis,
    actions,
    body: [list, h("h3", {}, "Owners"), grants],
  };
}

/** @param {Grant} grant */
function grantItem(grant) {
  return h(
    "li",
    { style: ownerStyle(grant.member) },
    h("strong", { title: grant.member }, ownerName(grant.member)),
    h("p.muted", {}, grantLines(grant).join("\n")),
  );
}

/**
 * @param {string} name
 * @param {GroupOverview} overview
 * @returns {Content}
 */
function memberContent(name, { summary: { group }, members, intents }) {
  const info = members.find(({ member }) => member === name);
  if (!info) return gone(name);

  const actions = /** @type {const} */ (["drain", "cordon", "cap"]).map((kind) => {
    const active = intents.find((intent) => intent.kind === kind && selects(intent, info));
    return active ? undo(group, active) : restrict(group, kind, info);
  });
  const body = facts({
    Partitions: number(info.owned),
    Lag: lag(info.lag),
    "Dead letters": info.dead_letters && deadLetters(info.dead_letters),
    Topics: info.topics.join(", "),
    Client: info.client,
    Instance: info.instance_id,
    Labels: info.labels.labels.map((label) => `${label.name}=${label.value}`).join("\n"),
    Joined: dateTime(info.joined_at_unix_ms),
    "Lease TTL": duration(info.ttl_ms),
  });
  return { title: name, health: memberHealth(info), diagnosis: info.diagnosis, actions, body };
}

/**
 * @param {Intent} intent
 * @param {MemberInfo} info
 */
function selects({ member, instance_id, label }, info) {
  if (label) return info.labels.labels.some(({ name, value }) => name === label.name && value === label.value);
  return instance_id ? instance_id === info.instance_id : member === info.member;
}

/**
 * @param {string} title
 * @returns {Content}
 */
function gone(title) {
  return { title, health: { level: "unknown", label: "No longer in the group" }, actions: [], body: [] };
}

/** @param {Record<string, Child>} values Empty ones are omitted. */
function facts(values) {
  const present = Object.entries(values).filter(([, value]) => value);
  return h(
    "dl",
    {},
    present.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
  );
}
