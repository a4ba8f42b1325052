// Events: the timeline of what the cluster has decided and why, with the newest first.

import { h } from "../core/dom.js";
import { time, timeZone } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { badge, heading, loaded, notice, prose } from "../parts/blocks.js";
import { Table } from "../parts/table.js";

/** @import { EventList } from "../../../types/api-records.js" */

/** @param {AbortSignal} signal */
export function eventsPage(signal) {
  const poll = new Poll("events", signal);
  /** @type {Table<EventList["events"][number]>} */
  const table = new Table({
    label: "Events", key: ({ number }) => number, empty: "There are no events yet.", sortBy: "Time",
    search: ({ level, kind, subject, reason }) => `${level} ${kind} ${subject} ${reason}`,
    columns: [
      // Numbers give the true order even if the controllers' clocks differ.
      { title: "Time", number: true, value: ({ number }) => number, cell: (row) => time(row.at_ms) },
      { title: "Level", minor: true, value: ({ level }) => level },
      { title: "Event", value: ({ kind }) => kind, cell: ({ level, kind }) => badge(level === "warning" ? "warn" : "neutral", kind) },
      { title: "What", value: ({ subject }) => subject },
      { title: "Why", cell: ({ reason }) => prose(reason) },
    ],
  });
  return () => [
    heading("Events", { beside: h("span.muted", null, `Times are in ${timeZone()}`) }),
    loaded(poll, ({ events, dropped }) => [
      dropped.length > 0 && notice("info", `Only in the controllers' logs: ${dropped.map((gap) => `${gap.kind} up to ${time(gap.until_ms)}`).join(", ")}.`),
      h("div.card", { key: "timeline" }, table.view(events)),
    ]),
  ];
}
