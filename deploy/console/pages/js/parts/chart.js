// Line charts over time, and small bars. They are SVG that stretches with the window, so nothing is measured.
// A line is broken where there are no figures: an outage must not look like a quiet hour.

import { h } from "../core/dom.js";
import { clock } from "../core/format.js";

/** @import { History } from "../../../types/api-core.js" */
/** @typedef {{name: string, values: (number | null)[]}} Series */

const WIDTH = 1000;
const HEIGHT = 100;
const MINUTE = 60_000;
/** A young console has little history. Its charts show the shortest of these spans that has room for all of it. */
const SPANS = [2 * MINUTE, 10 * MINUTE, 30 * MINUTE, 60 * MINUTE];

export class Chart {
  #title;
  #format;
  #binary;
  /** The time that the pointer or the arrow keys have chosen. @type {number | null} */
  #chosen = null;

  /**
   * @param {string} title
   * @param {(value: number | null | undefined) => string} format
   * @param {boolean} [binary] The scale ends at a power of two, as suits bytes.
   */
  constructor(title, format, binary = false) {
    this.#title = title;
    this.#format = format;
    this.#binary = binary;
  }

  /**
   * @param {History} history
   * @param {Series[]} series with a value for each time of the history
   */
  view(history, series) {
    const { times_ms: times, now_ms: end } = history;
    const span = SPANS.find((length) => end - (times[0] ?? end) <= length) ?? 60 * MINUTE;
    const start = end - span;
    const top = this.#top(Math.max(0, ...series.map(({ values }) => Math.max(0, ...values.map((value) => value ?? 0)))));
    const x = (/** @type {number} */ at) => ((at - start) / span) * WIDTH;
    const index = this.#chosen === null ? times.length - 1 : nearest(times, this.#chosen);
    const at = times[index] ?? end;
    const isCurrent = this.#chosen !== null || end - at <= history.gap_ms;
    const onpointermove = (/** @type {PointerEvent & {currentTarget: Element}} */ event) => {
      const box = event.currentTarget.getBoundingClientRect();
      this.#chosen = start + ((event.clientX - box.left) / box.width) * span;
    };
    const onkeydown = (/** @type {KeyboardEvent} */ event) => {
      if (event.key === "ArrowLeft" || event.key === "ArrowRight") this.#chosen = times[index + (event.key === "ArrowLeft" ? -1 : 1)] ?? at;
    };
    const leave = () => (this.#chosen = null);
    return h("figure.chart", { key: this.#title, "aria-label": this.#title },
      h("figcaption", null,
        h("h3", null, this.#title),
        this.#chosen !== null && h("span.muted", null, clock(at)),
        series.map(({ name, values }, number) =>
          h("span.reading", { class: `series-${number % 6}` }, series.length > 1 && [h("i"), h("span.name", null, name)], h("b", null, this.#format(isCurrent ? values[index] : null))))),
      h("div.scale", { "aria-hidden": true }, [top, top / 2, 0].map((value) => h("span", null, value === 0 ? "0" : this.#format(value)))),
      h("svg.plot", {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", tabindex: 0, role: "img",
        "aria-label": `${this.#title} in the last ${span / MINUTE} minutes. The arrow keys choose a time.`,
        onpointermove, onkeydown, onpointerleave: leave, onblur: leave,
      },
      h("path.grid", { d: [0, HEIGHT / 2, HEIGHT].map((y) => `M0 ${y}H${WIDTH}`).join("") }),
      series.map(({ values }, number) => line(stretches(history, values, start, (time, value) => [x(time), HEIGHT - (value / top) * HEIGHT]), number, series.length === 1)),
      this.#chosen !== null && h("path.cursor", { d: `M${x(at)} 0V${HEIGHT}` })),
      h("div.times", { "aria-hidden": true }, [start, start + span / 2, end].map((time) => h("span", null, clock(time).slice(0, 5)))));
  }

  /** The end of the scale: a round figure whose half is round, too. @param {number} highest */
  #top(highest) {
    if (this.#binary) return 2 ** Math.ceil(Math.log2(Math.max(highest, 2)));
    const power = 10 ** Math.floor(Math.log10(Math.max(highest, 2)));
    return power * ([2, 4, 6, 8].find((factor) => factor * power >= highest) ?? 10);
  }
}

/**
 * @param {number[]} times
 * @param {number} wanted
 */
function nearest(times, wanted) {
  const distances = times.map((time) => Math.abs(time - wanted));
  return distances.indexOf(Math.min(...distances));
}

/**
 * The runs of points between gaps. A gap is a missing value, or a time in which the console did not measure.
 * @param {History} history
 * @param {(number | null)[]} values
 * @param {number} start
 * @param {(time: number, value: number) => [number, number]} place
 */
function stretches({ times_ms: times, gap_ms: gap }, values, start, place) {
  /** @type {[number, number][][]} */
  const runs = [[]];
  times.forEach((time, index) => {
    const value = values[index];
    if (typeof value !== "number" || time - (times[index - 1] ?? time) > gap) runs.push([]);
    if (typeof value === "number" && time >= start) runs.at(-1)?.push(place(time, value));
  });
  return runs.filter((run) => run.length > 0);
}

/**
 * @param {[number, number][][]} runs
 * @param {number} number
 * @param {boolean} filled
 */
function line(runs, number, filled) {
  // `h0` makes a single point visible.
  const path = (/** @type {[number, number][]} */ run) => `M${run.map(([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`).join("L")}h0`;
  return h("g", { class: `series-${number % 6}` },
    filled && h("path.area", { d: runs.map((run) => `${path(run)}V${HEIGHT}H${run[0]?.[0]}Z`).join("") }),
    h("path.line", { d: runs.map(path).join("") }),
    h("path.dot", { d: runs.map((run) => path(run.slice(-1))).join("") }));
}

/**
 * A bar that makes the figure beside it easy to compare.
 * @param {number} value
 * @param {number} most
 * @param {string} [tone]
 */
export function bar(value, most, tone) {
  const share = most > 0 ? Math.min(1, Math.max(0, value / most)) : 0;
  return h("svg.bar", { class: tone, "aria-hidden": true }, h("rect", { width: `${(share * 100).toFixed(1)}%`, height: "100%" }));
}
