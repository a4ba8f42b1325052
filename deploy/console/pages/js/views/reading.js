// One run of the record browser: a listing, a search or a live tail. The server works in short steps, so to cancel is to stop asking.

import { Failure, post } from "../core/api.js";
import { redraw } from "../core/dom.js";
import { pause } from "../core/poll.js";

/** @import { RecordsRequest, RecordView } from "../../../types/api-records.js" */

const PAGE_RECORDS = 50;
/** The most records that the page holds. Beyond that, those that came first are dropped. */
export const MOST_RECORDS = 500;
const MOST_PROBLEMS = 10;
/** The most that the server returns at once. */
const TAIL_RECORDS = 200;
const TAIL_EVERY_MS = 1000;

export class Reading {
  /** @type {RecordView[]} */
  records = [];
  /** @type {Set<string>} */
  problems = new Set();
  /** @type {Failure | null} */
  failure = null;
  /** "more" means that the page is full, and "cancelled" that it is not. Both can go on. @type {"reading" | "tailing" | "more" | "cancelled" | "ended"} */
  state = "cancelled";
  offsetsDone = 0;
  offsetsTotal = 0;
  bytesRead = 0;
  /** Offsets that the tail has passed over. */
  skipped = 0;
  hasDropped = false;
  /** @type {string | undefined} */
  #cursor;
  #running = new AbortController();
  #signal;

  /**
   * @param {RecordsRequest} request
   * @param {boolean} isTail
   * @param {AbortSignal} signal
   */
  constructor(request, isTail, signal) {
    this.request = request;
    this.isTail = isTail;
    this.#signal = signal;
    void this.goOn();
  }

  cancel() {
    this.#running.abort();
    this.state = "cancelled";
  }

  /** Reads the next page, or takes up a run that was cancelled or has failed. */
  async goOn() {
    this.#running.abort();
    this.#running = new AbortController();
    const signal = AbortSignal.any([this.#signal, this.#running.signal]);
    [this.state, this.failure] = [this.isTail ? "tailing" : "reading", null];
    try {
      await (this.isTail ? this.#tail(signal) : this.#readPage(signal));
    } catch (thrown) {
      if (!signal.aborted) [this.state, this.failure] = ["cancelled", Failure.from(thrown)];
    }
    redraw();
  }

  /** @param {AbortSignal} signal */
  async #readPage(signal) {
    for (let lacking = PAGE_RECORDS; lacking > 0; ) {
      const step = await post("records", { ...this.request, limit: lacking, cursor: this.#cursor }, signal);
      signal.throwIfAborted();
      lacking -= step.records.length;
      this.hasDropped ||= this.records.length + step.records.length > MOST_RECORDS;
      this.records = [...this.records, ...step.records].slice(-MOST_RECORDS);
      [this.offsetsDone, this.offsetsTotal] = [step.offsets_done, step.offsets_total];
      this.bytesRead += step.bytes_read;
      this.#note(step.problems);
      if (step.cursor === null) {
        this.state = "ended";
        return;
      }
      this.#cursor = step.cursor;
      redraw();
    }
    this.state = "more";
  }

  /** Outlasts an outage, and then goes on where it was. @param {AbortSignal} signal */
  async #tail(signal) {
    for (;;) {
      const step = await post("records/tail", { ...this.request, limit: TAIL_RECORDS, cursor: this.#cursor }, signal).catch(Failure.from);
      signal.throwIfAborted();
      if (step instanceof Failure) {
        if (!step.isPassing) throw step;
        this.failure = step;
      } else {
        if (step.restarted) [this.records, this.skipped, this.hasDropped, this.problems] = [[], 0, false, new Set()];
        this.hasDropped ||= this.records.length + step.records.length > MOST_RECORDS;
        this.records = [...step.records, ...this.records].slice(0, MOST_RECORDS);
        [this.#cursor, this.failure] = [step.cursor, null];
        this.skipped += step.skipped;
        this.#note(step.problems);
      }
      redraw();
      await pause(TAIL_EVERY_MS, signal);
    }
  }

  /** @param {string[]} problems */
  #note(problems) {
    for (const problem of problems) {
      if (!this.problems.has(problem)) this.problems.add(this.problems.size < MOST_PROBLEMS ? problem : "Still more was left out.");
    }
  }
}
