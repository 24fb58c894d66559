// The dialog of every change. It confirms the dry run that it shows, and ends with the result.

/** @import { Child } from "./dom.js" */
/** @import { LetterChange, LetterMethod, OperatorMethod, OperatorResponse } from "./protocol.js" */
/** @typedef {Record<string, string>} Values */
/** @typedef {{ content: Child, isPending: boolean }} Progress */

/**
 * @typedef {object} Plan
 * @property {object} request
 * @property {Child | ((response: OperatorResponse) => Promise<Child>)} [preview]
 * @property {(response: OperatorResponse) => Promise<Progress>} [result]
 * @property {() => Promise<Progress>} [letterResult] What has become of letters that the service handles later.
 */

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
import { ownerName } from "./owners.js";
import { table } from "./table.js";
import { refresh } from "./updates.js";
import { button } from "./widgets.js";

const ACTOR = "web-ui";

export const DRY_RUN = { actor: ACTOR, reason: "preview", dry_run: true };
export const PREVIEW_ROWS_MAX = 100;

const RESULT_POLL_MS = 1_000;
const RESULT_POLL_MS_MAX = 5_000;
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
  /** @type {Plan} */
  plan = { request: {} };
  /** The token of the dry run that is shown. */
  confirm = "";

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
      const plan = await this.action.plan(this.values());
      const response = await call(this.action.method, { ...plan.request, context: DRY_RUN });
      const content = "moves" in response ? await operatorPreview(response, plan) : letterCounts(response, "Affects");
      if (this.requestId !== requestId) return;

      this.plan = plan;
      this.confirm = response.confirm;
      this.submit.disabled = false;
      render(this.preview, h("h3", {}, "Dry run"), ...content);
    } catch (error) {
      if (this.requestId === requestId) render(this.preview, h("p.error", {}, messageOf(error)));
    }
  }

  /** The new dry run can have another effect, so a second click must not confirm it under the old reason. */
  previewAgain() {
    /** @type {HTMLInputElement} */ (this.form.elements.namedItem("reason")).value = "";
    void this.dryRun();
  }

  async apply() {
    const { plan, requestId, confirm } = this;
    this.submit.disabled = true;
    try {
      const response = await call(this.action.method, {
        ...plan.request,
        context: { actor: ACTOR, reason: this.values().reason, request_id: requestId, confirm },
      });
      this.action.onApplied?.();
      void this.showResult(response, plan);
    } catch (error) {
      const isOutdated = error instanceof ApiError && error.code === "STALE_TARGET";
      if (isOutdated) this.previewAgain();
      render(
        this.error,
        isOutdated
          ? "Nothing was applied, because the group has changed. Review the new dry run above."
          : messageOf(error),
        !(error instanceof ApiError) && ". The change may have been applied. It is safe to retry.",
      );
      if (this.requestId === requestId) this.submit.disabled = false;
    }
    refresh();
  }

  /**
   * Replaces the form, and follows the result until it is final or the dialog closes.
   * @param {OperatorResponse | LetterChange} response
   * @param {Plan} plan
   */
  async showResult(response, { result, letterResult }) {
    const outcome = h("div.preview", { id: "result", role: "status" });
    const close = /** @type {HTMLElement} */ (button("Close", () => dialog.close()));
    this.form.replaceChildren(this.form.children[0], outcome, h("div.tools", {}, close));
    close.focus();

    const applied =
      "moves" in response
        ? [h("p", {}, "The request is applied.")]
        : letterCounts(response, letterResult ? "Queued" : "Applied to");
    const poll = "moves" in response ? result?.bind(null, response) : letterResult;
    render(outcome, ...applied, !poll && "moves" in response && response.moves.length > 0 && moveList(response));

    for (let round = 1; poll && dialog.open && this.form.isConnected; round += 1) {
      const { content, isPending } = await poll().catch((error) => ({
        content: `Its result is unknown: ${messageOf(error)}`,
        isPending: true,
      }));
      render(outcome, ...applied, content);
      if (!isPending) return;
      await new Promise((resolve) => setTimeout(resolve, Math.min(round * RESULT_POLL_MS, RESULT_POLL_MS_MAX)));
    }
  }
}

/**
 * @param {OperatorResponse} response
 * @param {Plan} plan
 * @returns {Promise<Child[]>}
 */
async function operatorPreview(response, { preview }) {
  return [
    response.yields.map((conflict) => h("p.error", {}, conflict)),
    typeof preview === "function" ? await preview(response) : (preview ?? moveList(response)),
  ];
}

/**
 * @param {LetterChange} change
 * @param {string} verb
 * @returns {Child[]}
 */
function letterCounts({ changed, left, skipped, rejected, repeated, topic }, verb) {
  const skips = count(skipped, "skipped record");
  return [
    h("p", {}, `${verb} ${count(changed, "letter")}.`),
    rejected > 0 && h("p.error", {}, `${count(rejected, "letter")} failed again, and returned to the list.`),
    repeated && h("p", {}, "An earlier attempt may have changed more."),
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
      { title: "From", cell: (move) => ownerName(move.from_member) || "no owner" },
      { title: "To", cell: (move) => ownerName(move.to_member) || "not assigned" },
    ],
    moves.slice(0, PREVIEW_ROWS_MAX),
  );
  return [
    h("p", {}, `Affects ${count(moves.length, "partition")}, as they are assigned now.`),
    list,
    omittedRows(moves.length),
  ];
}
