// The dialog of every change. It applies exactly the request whose dry run it shows.

/** @import { Child } from "./dom.js" */
/** @import { LetterChange, LetterMethod, OperatorMethod, OperatorResponse } from "./protocol.js" */
/** @typedef {Record<string, string>} Values */
/** @typedef {{ request: object, preview?: Child | ((response: OperatorResponse) => Child) }} Plan */

/**
 * @typedef {object} Action
 * @property {string} verb
 * @property {string} subject
 * @property {string} effect
 * @property {OperatorMethod | LetterMethod} method
 * @property {() => void} [onApplied]
 * @property {(values: Values) => Child} [fields]
 * @property {(values: Values) => Plan | Promise<Plan>} plan Throws if the values are invalid.
 */

import { ApiError, call, messageOf } from "./api.js";
import { byId, h, render } from "./dom.js";
import { count, number, partitionName } from "./format.js";
import { table } from "./table.js";
import { refresh } from "./updates.js";
import { button } from "./widgets.js";

export const PREVIEW_ROWS_MAX = 100;

const ACTOR = "web-ui";
const dialog = /** @type {HTMLDialogElement} */ (byId("action"));

/** @param {Action} action */
export function actionButton(action) {
  return button(`${action.verb}…`, () => new ActionForm(action).open());
}

/**
 * @param {string} label
 * @param {string} name
 * @param {string[][]} options Pairs of value and text.
 */
export function selectField(label, name, options) {
  return h(
    "label",
    {},
    label,
    h(
      "select",
      { name },
      options.map(([value, text]) => h("option", { value }, text)),
    ),
  );
}

/** @param {number} total */
export function omittedRows(total) {
  return total > PREVIEW_ROWS_MAX && h("p.muted", {}, `and ${number(total - PREVIEW_ROWS_MAX)} more`);
}

class ActionForm {
  form = document.createElement("form");
  fields = h("div", { oninput: () => void this.dryRun() });
  preview = h("div.preview", { "aria-live": "polite" });
  error = h("p.error", { role: "alert" });
  submit = /** @type {HTMLButtonElement} */ (h("button.primary"));
  /** Identifies the newest dry run. A retry sends the same ID, so the change is applied once. */
  requestId = "";
  request = {};

  /** @param {Action} action */
  constructor(action) {
    this.action = action;
  }

  open() {
    const { verb, subject, effect, fields } = this.action;
    this.submit.textContent = verb;
    render(this.fields, fields?.({}));
    render(
      this.form,
      h("h2", { id: "action-title" }, `${verb} ${subject}`),
      h("p.muted", {}, effect),
      this.fields,
      this.preview,
      h(
        "label",
        {},
        "Reason, for the audit log",
        h("input", { name: "reason", required: true, maxlength: 250, autocomplete: "off" }),
      ),
      this.error,
      h(
        "div.tools",
        {},
        button("Cancel", () => dialog.close()),
        this.submit,
      ),
    );
    this.form.onsubmit = (event) => {
      event.preventDefault();
      void this.apply();
    };

    dialog.replaceChildren(this.form);
    dialog.showModal();
    void this.dryRun();
  }

  values() {
    return /** @type {Values} */ (Object.fromEntries(new FormData(this.form)));
  }

  async dryRun() {
    const requestId = `web-${crypto.getRandomValues(new BigUint64Array(1))[0].toString(16)}`;
    this.requestId = requestId;
    this.submit.disabled = true;
    render(this.fields, this.action.fields?.(this.values()));
    render(this.preview, "Preparing the preview…");
    render(this.error);

    try {
      const { request, preview } = await this.action.plan(this.values());
      const response = await call(this.action.method, {
        ...request,
        context: { actor: ACTOR, reason: "preview", dry_run: true },
      });
      if (this.requestId !== requestId) return;

      this.request = request;
      this.submit.disabled = false;
      render(
        this.preview,
        h("h3", {}, "Dry run"),
        ...("moves" in response ? operatorPreview(response, preview) : letterPreview(response)),
      );
    } catch (error) {
      if (this.requestId === requestId) render(this.preview, h("p.error", {}, messageOf(error)));
    }
  }

  async apply() {
    const { request, requestId } = this;
    this.submit.disabled = true;
    try {
      await call(this.action.method, {
        ...request,
        context: { actor: ACTOR, reason: this.values().reason, request_id: requestId },
      });
      if (this.form.isConnected) dialog.close();
      this.action.onApplied?.();
    } catch (error) {
      render(
        this.error,
        messageOf(error),
        !(error instanceof ApiError) && ". The change may have been applied. It is safe to retry.",
      );
      if (this.requestId === requestId) this.submit.disabled = false;
    }
    refresh();
  }
}

/**
 * @param {OperatorResponse} response
 * @param {Plan["preview"]} preview
 * @returns {Child[]}
 */
function operatorPreview(response, preview) {
  return [
    response.yields.map((conflict) => h("p.error", {}, conflict)),
    typeof preview === "function" ? preview(response) : (preview ?? moveList(response)),
  ];
}

/**
 * @param {LetterChange} change
 * @returns {Child[]}
 */
function letterPreview({ changed, left, skipped, topic }) {
  const skips = count(skipped, "skipped record");
  return [
    h("p", {}, `Affects ${count(changed, "letter")}.`),
    left > 0 && h("p", {}, `Leaves ${count(left, "letter")} that the group will read again.`),
    skipped > 0 && h("p", {}, topic ? `Includes ${skips}.` : `Leaves ${skips}. Use the buttons in the row of each.`),
  ];
}

/** @param {OperatorResponse} response */
function moveList({ moves }) {
  if (moves.length === 0) return h("p", {}, "No partition is taken from its owner.");

  const list = table(
    [
      { title: "Partition", cell: (move) => partitionName(move) },
      { title: "From", cell: (move) => move.from_member || "no owner" },
      { title: "To", cell: (move) => move.to_member || "not assigned" },
    ],
    moves.slice(0, PREVIEW_ROWS_MAX),
  );
  return [h("p", {}, `Affects ${count(moves.length, "partition")}.`), list, omittedRows(moves.length)];
}
