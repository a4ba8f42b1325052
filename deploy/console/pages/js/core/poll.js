// Keeps answers of the server current. A poll has one request under way at most, and a hidden tab asks for nothing.
// While the server or the cluster is away, the last answer stays, and `staleness` says how old it is.

import { Failure, get } from "./api.js";
import { redraw } from "./dom.js";

/** @import { Gets, Query } from "./api.js" */
/** @import { Freshness } from "../../../types/api-core.js" */

const EVERY_MS = 2000;
/** For what changes seldom. Its age is not shown unless there is a problem. */
export const SELDOM_MS = 15_000;
/** The server measures the whole cluster again before it says that a name does not exist. The first such answer may be about a name that is just new. */
const NOT_FOUND_EVERY_MS = 15_000;
/** A request that takes this long is reported, although it has not failed yet. */
const SLOW_MS = 8000;

/** @type {Set<Poll<keyof Gets>>} */
const running = new Set();

/**
 * Resolves once the time has passed and the tab is visible, or when the signal is aborted.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export function pause(ms, signal) {
  return new Promise((resolve) => {
    const listening = new AbortController();
    const end = () => {
      clearTimeout(timer);
      listening.abort();
      resolve();
    };
    const timer = setTimeout(() => (document.hidden ? document.addEventListener("visibilitychange", end, { signal: listening.signal }) : end()), ms);
    signal.addEventListener("abort", end, { signal: listening.signal });
    if (signal.aborted) end();
  });
}

/** @template {keyof Gets} Path */
export class Poll {
  /** @type {Gets[Path] | null} */
  data = null;
  /** Of the last request. @type {Failure | null} */
  failure = null;
  #receivedAt = 0;
  /** When the request that is under way was sent. @type {number | null} */
  #askedAt = null;
  #round = new AbortController();
  #path;
  #signal;
  #query;
  #everyMs;

  /**
   * @param {Path} path
   * @param {AbortSignal} signal Ends the poll.
   * @param {{query?: () => Query, everyMs?: number | null}} [options] If `everyMs` is null, it asks only until it has an answer.
   */
  constructor(path, signal, { query = () => ({}), everyMs = EVERY_MS } = {}) {
    this.#path = path;
    this.#signal = signal;
    this.#query = query;
    this.#everyMs = everyMs;
    running.add(this);
    signal.addEventListener("abort", () => running.delete(this));
    // `query` may use what the caller is still setting up.
    queueMicrotask(() => this.refresh());
  }

  /** Asks now. The answer to an earlier request is dropped. */
  refresh() {
    this.#round.abort();
    this.#round = new AbortController();
    void this.#run(AbortSignal.any([this.#signal, this.#round.signal]));
  }

  /** @param {AbortSignal} signal */
  async #run(signal) {
    while (!signal.aborted) {
      this.#askedAt = Date.now();
      const answer = await get(this.#path, this.#query(), signal).catch(Failure.from);
      if (signal.aborted) return;
      this.#askedAt = null;
      const wasMissing = this.failure?.kind === "not-found";
      if (answer instanceof Failure) {
        this.failure = answer;
        if (!answer.isPassing) this.data = null;
      } else {
        [this.data, this.failure, this.#receivedAt] = [answer, null, Date.now()];
      }
      redraw();
      // The cluster writes each denial to its audit log, so that question is not repeated.
      if (this.failure?.kind === "denied" || (this.#everyMs === null && !this.failure?.isPassing)) return;
      await pause(wasMissing && this.failure?.kind === "not-found" ? NOT_FOUND_EVERY_MS : (this.#everyMs ?? EVERY_MS), signal);
    }
  }

  /** The age of the figures that are shown, and why they are out of date. Null if there are none, or they are not meant to be live. */
  staleness() {
    if (this.data === null || this.#everyMs === null) return null;
    const { freshness } = /** @type {{freshness?: Freshness}} */ (this.data);
    const isSlow = this.#askedAt !== null && Date.now() - this.#askedAt > SLOW_MS;
    const problem = this.failure?.message ?? freshness?.problem ?? (isSlow ? "The answer is overdue." : null);
    if (problem === null && this.#everyMs > EVERY_MS) return null;
    return { ageMs: Date.now() - this.#receivedAt + (freshness?.age_ms ?? 0), problem };
  }
}

/** The age of the oldest figures on the screen, and the first reason why some are out of date. */
export function staleness() {
  const all = [...running].flatMap((poll) => poll.staleness() ?? []);
  return all.length === 0 ? null : { ageMs: Math.max(...all.map(({ ageMs }) => ageMs)), problem: all.find(({ problem }) => problem !== null)?.problem ?? null };
}

/** Asks again for everything on the screen. */
export function refreshAll() {
  for (const poll of running) poll.refresh();
}
