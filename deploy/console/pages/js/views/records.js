// The record browser: what to read, how far the reading has come, the records, and one of them in full.
// What is being read is kept in the address, so a link leads others to the same records.

import { h } from "../core/dom.js";
import { bytes, count, exactTime, plural, timeZone } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { href, queryString, remember } from "../core/router.js";
import { badge, failureNotice, notice, prose } from "../parts/blocks.js";
import { checkbox, form, input, segments, select } from "../parts/forms.js";
import { inline, preview, whole } from "../parts/payload.js";
import { MOST_RECORDS, Reading } from "./reading.js";

/** @import { Child, View } from "../core/dom.js" */
/** @import { Format } from "../parts/payload.js" */
/** @import { Payload, RecordView } from "../../../types/api-records.js" */

/** @type {[string, string][]} */
const STARTS = [["latest", "Latest first"], ["earliest", "Earliest first"], ["time", "From a time"], ["offset", "From an offset"]];

/** The controls, as the address has them. @param {URLSearchParams} query */
function choicesOf(query) {
  const from = query.get("from") ?? "latest";
  const start = from === "latest" || from === "earliest" ? from : /^\d+$/.test(from) ? "offset" : "time";
  return {
    start, time: start === "time" ? from : "-1h", offset: start === "offset" ? from : "0",
    partition: query.get("partition") ?? "", search: query.get("search") ?? "", committed: query.has("committed"),
  };
}

/** Times are shown in the browser's zone, so a time without a zone is meant in it, too. The server would take it for UTC. @param {string} text */
function withZone(text) {
  const ms = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?$/.test(text) ? new Date(text.replace(" ", "T")).getTime() : NaN;
  return Number.isNaN(ms) ? text : `@${ms}`;
}

/**
 * @param {string} topic
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export function recordBrowser(topic, query, signal) {
  const choices = choicesOf(query);
  const list = new RecordList(topic, signal);
  let reading = start(false);

  /** @param {boolean} isTail */
  function start(isTail) {
    const from = choices.start === "time" ? withZone(choices.time.trim()) : choices.start === "offset" ? choices.offset.trim() : choices.start;
    const partition = choices.partition === "" ? undefined : Number(choices.partition);
    const search = choices.search || undefined;
    remember({ from: from === "latest" ? null : from, partition, search, committed: choices.committed ? "only" : null });
    return new Reading({ topic, partition, from, search, committed_only: choices.committed }, isTail, signal);
  }

  /** @param {boolean} isTail */
  function restart(isTail) {
    reading.cancel();
    list.close();
    reading = start(isTail);
  }

  /** @param {number} partitions */
  function view(partitions) {
    const isTailing = reading.state === "tailing";
    return [
      form({ class: "seek", role: "search", "aria-label": "Records" }, () => restart(isTailing && choices.start === "latest"),
        select("Start", choices, "start", STARTS),
        choices.start === "time" && input("Time", choices, "time", { required: true, placeholder: "-2h or 2026-11-21 10:00", title: `Such as -2h, or 2026-11-21 10:00 in ${timeZone()}` }),
        choices.start === "offset" && input("Offset", choices, "offset", { required: true, inputmode: "numeric", pattern: "\\s*\\d+\\s*", size: 12 }),
        input("Partition", choices, "partition", { type: "number", min: 0, max: partitions - 1, placeholder: "all" }),
        input("Search", choices, "search", { type: "search", wide: true, placeholder: "Text in keys, values or headers" }),
        checkbox("Committed only", choices, "committed"),
        h("button.primary", { type: "submit" }, "Show records"),
        h("button.tail", { type: "button", "aria-pressed": isTailing, onclick: () => (isTailing ? reading.cancel() : restart(true)) }, "Live tail")),
      failureNotice(reading.failure),
      [...reading.problems].map((problem) => notice("warn", prose(problem))),
      h("div.card", null,
        h("div.toolbar", null, progress(reading), isTailing && list.isOpen && badge("info", "held while a record is open"), h("div.actions", null, list.formats())),
        list.view(reading.records, reading.isTail),
        reading.state === "ended" && reading.records.length === 0 && reading.problems.size === 0 && h("p.empty", null, reading.request.search ? "No record has this text." : "There are no records here."),
        !reading.isTail && reading.state !== "ended" && reading.records.length > 0 && h("div.pager", null,
          h("button", { type: "button", "aria-disabled": reading.state === "reading", onclick: () => reading.state === "reading" || reading.goOn() }, "Load more"))),
    ];
  }

  return { view, reload: () => reading.state === "tailing" || restart(false) };
}

/** @param {Reading} reading */
function progress(reading) {
  const { state, records, offsetsDone: done, offsetsTotal: total } = reading;
  const found = plural(records.length, "record");
  const searched = reading.request.search && !reading.isTail && total > 0 && `Searched ${count(done)} of ${plural(total, "offset")} (${bytes(reading.bytesRead)}).`;
  const ended = reading.problems.size > 0 ? `${found} in what could be read.` : `${found}, and there are no more.`;
  const says = { reading: `Reading… ${found} so far.`, tailing: `Live: ${found}.`, more: `${found}.`, cancelled: `Stopped at ${found}.`, ended };
  return [
    h("span", { role: "status", "aria-label": "Progress", "aria-live": state === "reading" || state === "tailing" ? "off" : null }, says[state], " ",
      h("span.muted", null, [
        searched,
        reading.hasDropped && `The page keeps the last ${MOST_RECORDS} that it has read.`,
        reading.skipped > 0 && `${plural(reading.skipped, "offset")} came too fast to be shown.`,
      ].filter(Boolean).join(" "))),
    state === "reading" && h("progress", { "aria-label": "Offsets read", max: Math.max(1, total), value: done }),
    (state === "reading" || state === "cancelled") &&
      h("button", { type: "button", onclick: () => (state === "reading" ? reading.cancel() : reading.goOn()) }, state === "reading" ? "Cancel" : "Continue"),
  ];
}

/** The table of records. One of them can be open. */
class RecordList {
  #topic;
  #signal;
  /** @type {Format} */
  #format = "json";
  /** `full` is there if the list has only a part of the record. @type {{id: string, ending: AbortController, full: Poll<"record"> | null} | null} */
  #open = null;
  /** @type {RecordView[]} */
  #shown = [];
  /** Records never change, so each row is described once. @type {WeakMap<RecordView, View>} */
  #rows = new WeakMap();
  /** @type {WeakMap<RecordView, View>} */
  #details = new WeakMap();

  /**
   * @param {string} topic
   * @param {AbortSignal} signal
   */
  constructor(topic, signal) {
    this.#topic = topic;
    this.#signal = signal;
  }

  formats() {
    return segments("Format", [["json", "JSON"], ["text", "Text"], ["hex", "Hex"]], this.#format, (format) => {
      [this.#format, this.#rows, this.#details] = [format, new WeakMap(), new WeakMap()];
    });
  }

  get isOpen() {
    return this.#open !== null;
  }

  close() {
    this.#open?.ending.abort();
    this.#open = null;
  }

  /**
   * @param {RecordView[]} latest
   * @param {boolean} isTail New records would push an open one out of sight, so they wait until it is closed.
   */
  view(latest, isTail) {
    if (!isTail || !this.isOpen) this.#shown = latest;
    const records = this.#shown;
    const titles = [["Offset", ""], ["Partition", "minor"], [`Time (${timeZone()})`, "minor"], ["Key", ""], ["Value", ""], ["Size", "number minor"]];
    return records.length > 0 && h("table.records", { "aria-label": "Records" },
      h("thead", null, h("tr", null, titles.map(([title, classes]) => h("th", { scope: "col", class: classes }, title)))),
      h("tbody", null, records.map((record) => {
        const open = this.#open?.id === idOf(record) ? this.#open : null;
        if (!open) return cached(this.#rows, record, () => this.#row(record, false));
        const fullest = open.full?.data ?? record;
        return [this.#row(record, true), h("tr.opened", { key: open.id }, h("td", { colspan: titles.length },
          failureNotice(open.full?.failure ?? null), cached(this.#details, fullest, () => details(this.#topic, fullest, this.#format))))];
      })));
  }

  /**
   * @param {RecordView} record
   * @param {boolean} isOpen
   */
  #row(record, isOpen) {
    // The button's click comes here, too. The end of a drag that selects text is not meant as one.
    const onclick = (/** @type {{target: Element}} */ { target }) => (target.closest("button") ?? getSelection()?.isCollapsed) && this.#toggle(record);
    return h("tr.record", { key: idOf(record), onclick },
      h("td", null, h("button.disclose", { type: "button", "aria-expanded": isOpen, "aria-label": `Offset ${record.offset} of partition ${record.partition}` }, record.offset)),
      h("td.minor", null, record.partition),
      h("td.minor.muted", null, exactTime(record.timestamp)),
      h("td.mono", null, preview(record.key, this.#format)),
      h("td.mono", null, preview(record.value, this.#format)),
      h("td.number.minor.muted", null, bytes(record.value?.size)));
  }

  /** @param {RecordView} record */
  #toggle(record) {
    const { partition, offset, identity, key, value, headers } = record;
    const wasOpen = this.#open?.id === idOf(record);
    this.close();
    const ending = new AbortController();
    const isPartial = headers.length < record.header_count || [key, value, ...headers.map((header) => header.value)].some((payload) => payload?.truncated);
    const ask = () => new Poll("record", AbortSignal.any([this.#signal, ending.signal]), { query: () => ({ topic: this.#topic, partition, offset, identity }), everyMs: null });
    this.#open = wasOpen ? null : { id: idOf(record), ending, full: isPartial ? ask() : null };
  }
}

/** @param {RecordView} record */
function idOf({ partition, offset, identity }) {
  return `${partition}/${offset}/${identity}`;
}

/**
 * @param {WeakMap<RecordView, View>} views
 * @param {RecordView} record
 * @param {() => View} describe
 */
function cached(views, record, describe) {
  const view = views.get(record) ?? describe();
  views.set(record, view);
  return view;
}

/**
 * @param {string} topic
 * @param {RecordView} record
 * @param {Format} format
 */
function details(topic, record, format) {
  const { partition, offset, identity, headers } = record;
  /** @type {(title: string, payload: Payload | null) => Child} */
  const part = (title, payload) => h("div.part", { role: "group", "aria-label": title },
    h("header", null, h("h3", null, title),
      payload && h("small", null, bytes(payload.size), payload.truncated && ", of which this is the beginning"),
      payload && payload.size > 0 && h("a", { href: `api/record/download${queryString({ topic, partition, offset, identity, part: title.toLowerCase() })}`, download: true }, "Download")),
    h("pre", { tabindex: 0 }, whole(payload, format)));
  return h("section.details", { "aria-label": "Record" },
    part("Value", record.value),
    h("div.stack", null,
      part("Key", record.key),
      h("div.part", { role: "group", "aria-label": "Headers" },
        h("header", null, h("h3", null, "Headers"), h("small", null, headers.length < record.header_count ? `the first ${headers.length} of ${count(record.header_count)}` : headers.length || "none")),
        headers.length > 0 && h("dl.facts.mono", null, headers.map(({ key, value }) =>
          [h("dt", null, key), h("dd", null, inline(value, format))]))),
      h("p.muted", null, `Partition ${partition}, offset ${offset}, ${exactTime(record.timestamp)}. `,
        h("a", { href: href(["topics", topic, "records"], { from: offset, partition }) }, "Read from here"))));
}
