// A table that sorts, filters and pages its rows, or has the server do so. It draws one page only, so 10,000 rows cost little more than 50.

import { h } from "../core/dom.js";
import { count } from "../core/format.js";

/** @import { Child } from "../core/dom.js" */
/** @import { Page } from "../../../types/api-core.js" */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => string | number | null | undefined} [value] What the column is sorted by. It is also shown, unless there is a `cell`.
 * @property {string} [sort] The field by which the server sorts for this column.
 * @property {(row: Row) => Child} [cell]
 * @property {boolean} [number] Aligns right, and sorts the largest first.
 * @property {boolean} [minor] Left out in a narrow window.
 * @property {boolean} [untitled] The title is for screen readers only.
 */

/**
 * @template Row
 * @typedef {object} Options
 * @property {string} label
 * @property {Column<Row>[]} columns
 * @property {(row: Row) => string | number} key
 * @property {string | (() => string)} empty What to say if there are no rows.
 * @property {string} [sortBy] The title of a column.
 * @property {((row: Row) => string) | true} [search] The text that the filter looks in, or true if the server filters. Without it there is no filter.
 * @property {() => void} [reload] Makes it a table that the server arranges. It is called when `query` has changed.
 */

const PAGE_ROWS = 50;
const NATURAL = new Intl.Collator("en", { numeric: true });

/**
 * A column of figures.
 * @template Row
 * @param {string} title
 * @param {(row: Row) => number | null | undefined} value
 * @param {{format?: (value: number | null | undefined) => string, minor?: boolean, sort?: string}} [options]
 * @returns {Column<Row>}
 */
export function figures(title, value, { format = count, ...options } = {}) {
  return { title, value, number: true, ...options, cell: (row) => h("span", { class: value(row) ? null : "faint" }, format(value(row))) };
}

/** @template Row */
export class Table {
  #options;
  /** @type {Column<Row> | undefined} */
  #sorted;
  #descending;
  #filter = "";
  #page = 0;
  /** The last result of `#arrange`, which most redraws can use again. @type {{from: Row[], rows: Row[]} | null} */
  #arranged = null;

  /** @param {Options<Row>} options */
  constructor(options) {
    this.#options = options;
    this.#sorted = options.columns.find((column) => column.title === options.sortBy);
    this.#descending = this.#sorted?.number ?? false;
  }

  /** What to ask the server for. */
  query() {
    const order = this.#descending ? "desc" : "asc";
    return { filter: this.#filter.trim() || null, sort: this.#sorted?.sort, order, offset: this.#page * PAGE_ROWS, limit: PAGE_ROWS };
  }

  /**
   * @param {Row[] | Page<Row>} data All rows, or the server's answer to `query`.
   * @param {Child} [tools] Controls to show beside the filter.
   */
  view(data, tools) {
    const { label, columns, key, empty, search } = this.#options;
    const all = Array.isArray(data) ? this.#arrange(data) : [];
    const total = Array.isArray(data) ? all.length : data.total;
    // The list may have become shorter.
    this.#turnTo(this.#page, total);
    const first = Array.isArray(data) ? this.#page * PAGE_ROWS : data.offset;
    const body = (Array.isArray(data) ? all.slice(first, first + PAGE_ROWS) : data.rows).map((row) =>
      h("tr", { key: key(row) }, columns.map((column) => h("td", { class: classes(column) }, column.cell ? column.cell(row) : column.value?.(row)))),
    );
    return h("div.table", { key: label },
      (search ?? tools) && h("div.toolbar", null, search && this.#filterBox(), tools),
      total === 0
        ? h("p.empty", null, this.#filter.trim() === "" ? (typeof empty === "string" ? empty : empty()) : "Nothing matches the filter.")
        : h("div.scroll", null,
          h("table", { "aria-label": label }, h("thead", null, h("tr", null, columns.map((column) => this.#heading(column)))), h("tbody", null, body))),
      total > PAGE_ROWS && this.#pager(first, total));
  }

  /** @param {Row[]} all */
  #arrange(all) {
    if (this.#arranged?.from === all) return this.#arranged.rows;
    const { search } = this.#options;
    const wanted = this.#filter.trim().toLowerCase();
    const rows = typeof search === "function" && wanted ? all.filter((row) => search(row).toLowerCase().includes(wanted)) : [...all];
    const value = this.#sorted?.value;
    if (value) rows.sort((a, b) => compare(value(a), value(b), this.#descending ? -1 : 1));
    this.#arranged = { from: all, rows };
    return rows;
  }

  #startOver() {
    this.#arranged = null;
    this.#page = 0;
    this.#options.reload?.();
  }

  /**
   * @param {number} wanted
   * @param {number} total
   */
  #turnTo(wanted, total) {
    const page = Math.max(0, Math.min(wanted, Math.ceil(total / PAGE_ROWS) - 1));
    if (page === this.#page) return;
    this.#page = page;
    this.#options.reload?.();
  }

  /** The label within a sentence. An abbreviation keeps its capitals. */
  #noun() {
    return this.#options.label.replace(/^[A-Z](?=[a-z])/, (letter) => letter.toLowerCase());
  }

  #filterBox() {
    const label = `Filter ${this.#noun()}`;
    const oninput = (/** @type {{target: HTMLInputElement}} */ event) => {
      this.#filter = event.target.value;
      this.#startOver();
    };
    return h("input.filter", { type: "search", "aria-label": label, placeholder: label, value: this.#filter, oninput });
  }

  /** @param {Column<Row>} column */
  #heading(column) {
    const isSorted = column === this.#sorted;
    const onclick = () => {
      this.#descending = isSorted ? !this.#descending : (column.number ?? false);
      this.#sorted = column;
      this.#startOver();
    };
    const order = this.#descending ? "descending" : "ascending";
    return h("th", { scope: "col", class: classes(column), "aria-sort": isSorted ? order : null },
      (this.#options.reload ? column.sort : column.value)
        ? h("button.sort", { type: "button", onclick }, column.title)
        : h("span", { class: column.untitled ? "unseen" : null }, column.title));
  }

  /**
   * @param {number} first
   * @param {number} total
   */
  #pager(first, total) {
    const end = Math.min(first + PAGE_ROWS, total);
    // `aria-disabled` keeps the focus on a button that has reached the end.
    return h("div.pager", { role: "group", "aria-label": `Pages of ${this.#noun()}` },
      h("span.muted", null, `${count(first + 1)}–${count(end)} of ${count(total)}`),
      h("button", { type: "button", "aria-disabled": first === 0, onclick: () => this.#turnTo(this.#page - 1, total) }, "Previous"),
      h("button", { type: "button", "aria-disabled": end === total, onclick: () => this.#turnTo(this.#page + 1, total) }, "Next"));
  }
}

/** @param {{number?: boolean, minor?: boolean, untitled?: boolean}} column */
function classes(column) {
  return [column.number && "number", column.minor && "minor", column.untitled && "buttons"].filter(Boolean).join(" ");
}

/**
 * What is not known comes last in both directions.
 * @param {string | number | null | undefined} a
 * @param {string | number | null | undefined} b
 * @param {number} direction
 */
function compare(a, b, direction) {
  const [lacksA, lacksB] = [a === null || a === undefined, b === null || b === undefined];
  if (lacksA || lacksB) return Number(lacksA) - Number(lacksB);
  return direction * (typeof a === "number" && typeof b === "number" ? a - b : NATURAL.compare(String(a), String(b)));
}
