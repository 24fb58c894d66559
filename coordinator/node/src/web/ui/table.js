// Sortable tables with pages.

/** @import { Child } from "./dom.js" */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Child} cell
 * @property {(row: Row) => string | number | undefined} [key] Sorts the rows in the browser.
 * @property {boolean} [sortable] The node sorts the rows.
 * @property {boolean} [numeric] Aligned right, and sorted in descending order at first.
 * @property {boolean} [optional] Hidden on narrow screens.
 */

import { h } from "./dom.js";
import { UNKNOWN, number } from "./format.js";
import { redraw, refresh } from "./updates.js";

const COLLATOR = new Intl.Collator("en", { numeric: true });

/** The order and the current page of a list. */
export class Paging {
  skip = 0;

  /**
   * @param {number} limit
   * @param {string} [sortBy] The title of a column.
   * @param {boolean} [descending]
   */
  constructor(limit, sortBy = "", descending = false) {
    this.descending = descending;
    this.limit = limit;
    this.sortBy = sortBy;
  }

  /** @param {{ skip?: number, sortBy?: string, descending?: boolean }} [change] */
  set(change) {
    Object.assign(this, { skip: 0 }, change);
    redraw();
    refresh();
  }

  /**
   * Returns the current page. Unknown values come last, and ties keep their order.
   * @template Row
   * @param {Row[]} rows
   * @param {Column<Row>[]} columns
   */
  select(rows, columns) {
    const key = columns.find(({ title }) => title === this.sortBy)?.key;
    const sorted = key ? rows.toSorted((a, b) => compare(key(a), key(b), this.descending)) : rows;

    if (this.skip >= rows.length) this.skip = 0;
    return sorted.slice(this.skip, this.skip + this.limit);
  }

  /** @param {number} total */
  pager(total) {
    const { skip, limit } = this;
    if (total <= limit && skip === 0) return undefined;

    return h(
      "nav.pager",
      {},
      `${number(Math.min(skip + 1, total))}–${number(Math.min(skip + limit, total))} of ${number(total)}`,
      h("button", { disabled: skip === 0, onclick: () => this.set({ skip: skip - limit }) }, "Previous"),
      h("button", { disabled: skip + limit >= total, onclick: () => this.set({ skip: skip + limit }) }, "Next"),
    );
  }
}

/**
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 * @param {Paging} [paging]
 */
export function table(columns, rows, paging) {
  const head = h(
    "tr",
    {},
    columns.map((column) => heading(column, paging)),
  );
  const body = rows.map((row) =>
    h(
      "tr",
      {},
      columns.map((column) => cell(column, row)),
    ),
  );
  return h("div.scroll", {}, h("table", {}, h("thead", {}, head), h("tbody", {}, body)));
}

/**
 * @template Row
 * @param {Column<Row>} column
 * @param {Row} row
 */
function cell(column, row) {
  const content = column.cell(row);
  return h(`td${classes(column)}${content === UNKNOWN ? ".muted" : ""}`, {}, content);
}

/**
 * @template Row
 * @param {Column<Row>} column
 * @param {Paging | undefined} paging
 */
function heading(column, paging) {
  const { title, key, sortable, numeric = false } = column;
  if (!paging || !(key || sortable)) return h(`th${classes(column)}`, {}, title);

  const isSorted = paging.sortBy === title;
  const onclick = () => paging.set({ sortBy: title, descending: isSorted ? !paging.descending : numeric });
  return h(
    `th${classes(column)}`,
    { "aria-sort": isSorted && (paging.descending ? "descending" : "ascending") },
    h("button", { onclick }, title),
  );
}

/** @param {{ numeric?: boolean, optional?: boolean }} column */
function classes({ numeric, optional }) {
  return (numeric ? ".number" : "") + (optional ? ".optional" : "");
}

/**
 * @param {string | number | undefined} a
 * @param {string | number | undefined} b
 * @param {boolean} descending
 */
function compare(a, b, descending) {
  if (a === undefined || b === undefined) return Number(a === undefined) - Number(b === undefined);
  const order = typeof a === "number" && typeof b === "number" ? a - b : COLLATOR.compare(String(a), String(b));
  return descending ? -order : order;
}
