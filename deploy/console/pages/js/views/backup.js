// The backup: the window of times that can be restored, what is at risk, and a restore that is under way.

import { h } from "../core/dom.js";
import { byteRate, bytes, count, duration, seconds, time, timeZone } from "../core/format.js";
import { Poll, SELDOM_MS } from "../core/poll.js";
import { badge, card, command, facts, findings, heading, link, loaded, notice, prose, stateBadge, tiles } from "../parts/blocks.js";
import { figures, Table } from "../parts/table.js";

/** @import { BackupStatus, BackupWindow, RestoreProgress } from "../../../types/api-records.js" */

/** The least share of the timeline that either part gets, so that a second beside a month can still be seen. */
const LEAST_PERCENT = 1;

/** @param {AbortSignal} signal */
export function backupPage(signal) {
  const poll = new Poll("backup", signal);
  /** It reads the store, so it is asked only once there is something to find. @type {Poll<"backup/window"> | null} */
  let window = null;
  /** @type {Table<BackupStatus["topics"][number]>} */
  const table = new Table({
    label: "Topics", key: ({ name }) => name, empty: "No topic is in the backup.", sortBy: "Topic", search: ({ name }) => name,
    columns: [
      { title: "Topic", value: ({ name }) => name, cell: ({ name, exact }) => h("span.row", null, link("topics", name), !exact && badge("warn", "not exact")) },
      figures("Partitions", (topic) => topic.partition_count),
      figures("Stored", (topic) => topic.stored_bytes, { format: bytes }),
      figures("Lag", (topic) => topic.lag_records),
    ],
  });

  /** @param {BackupStatus} backup */
  function view(backup) {
    const restore = backup.restore && restoreCard(backup.restore);
    if (backup.state === "never-started") return [restore, invitation(backup)];
    if (backup.complete_cut) window ??= new Poll("backup/window", signal, { everyMs: SELDOM_MS });
    return [
      tiles([
        ["RPO", seconds(backup.rpo_seconds)], ["Lag in records", count(backup.lag_records)], ["Stored", bytes(backup.stored_bytes)],
        ["Upload", byteRate(backup.bytes_per_second)], ["Topics", count(backup.topic_count)], ["Groups", count(backup.group_count)],
      ]),
      backup.partial && notice("info", `Partial RPO: ${seconds(backup.partial.rpo_seconds)}, except for ${backup.partial.except_topics.join(", ")}.`),
      backup.problems.length > 0 && card("Problems", {}, findings(backup.problems)),
      restore,
      card("Window", { beside: h("span.muted", null, `Times are in ${timeZone()}.`) },
        window ? loaded(window, (found) => timeline(backup, found, poll.staleness()?.ageMs ?? 0)) : h("p.empty", null, "The backup has no complete cut yet, so nothing can be restored.")),
      h("div.columns", null, card("Topics", {}, table.view(backup.topics)), storeCard(backup)),
    ];
  }

  return () => [heading("Backup", { beside: poll.data && stateBadge(poll.data.state) }), loaded(poll, view)];
}

/** @param {BackupStatus} backup */
function invitation({ stores }) {
  return h("div.card.blank", null, h("h2", null, "This cluster has no backup"),
    h("p.muted", null, "A continuous backup to an object store can restore the cluster, or one topic, to a point in time. ",
      stores.length === 0 ? "Name a store in each broker's configuration, and start it:" : "This command starts it:"),
    command(`seawall backup start --store ${stores[0] ?? "NAME"}`));
}

/**
 * @param {BackupStatus} backup
 * @param {BackupWindow} window
 * @param {number} ageMs Of `backup`. Nothing is known to have been stored since.
 */
function timeline({ store, complete_cut: newest, rpo_seconds: rpo }, { oldest_cut: oldest, unknown }, ageMs) {
  if (!newest || !oldest) return h("p.empty", null, prose(unknown ?? "The backup has no complete cut now."));
  const kept = Math.max(0, newest.time_ms - oldest.time_ms);
  // The cluster's own figure does not depend on this browser's clock.
  const atRisk = rpo === null ? Math.max(0, Date.now() - newest.time_ms) : rpo * 1000 + ageMs;
  const edge = Math.min(100 - LEAST_PERCENT, Math.max(LEAST_PERCENT, (100 * kept) / Math.max(1, kept + atRisk)));
  const summary = `Any time from ${time(oldest.time_ms)} to ${time(newest.time_ms)} can be restored.`;
  return h("div.padded.timeline", null,
    h("p", null, summary),
    h("svg", { role: "img", "aria-label": "The window of the backup" },
      h("rect.kept", { width: `${edge}%`, height: 28 }),
      h("rect.risk", { x: `${edge}%`, width: `${100 - edge}%`, height: 28 }),
      [0, 25, 50, 75, 100].map((share) => h("line", { x1: `${share}%`, x2: `${share}%`, y1: 28, y2: 35 }))),
    h("div.marks", { "aria-hidden": true },
      h("span", null, time(oldest.time_ms)), h("span.minor", null, time(oldest.time_ms + (kept + atRisk) / 2)), h("span", null, "now")),
    h("div.row", null, badge("good", `can be restored: ${duration(kept)}`), badge("warn", `at risk: the last ${duration(atRisk)}`)),
    store !== null && h("div.field", null,
      h("small", null, "This command shows the plan of a restore, and changes nothing without --execute:"),
      command(`seawall backup restore --store ${store} --at TIME --topic NAME --as NEW_NAME`)));
}

/** @param {BackupStatus} backup */
function storeCard(backup) {
  return card("Store", {}, h("div.padded", null, facts([
    ["Name", backup.store],
    ["Address", backup.url && h("span.mono", null, backup.url)],
    ["History", backup.history && h("span.mono", null, backup.history)],
    ["Encrypted", backup.encrypted ? "yes" : "no"],
    ["Holds back retention", backup.holds_back ? "yes" : "no"],
    ["Archivist", backup.archivist !== null && `broker ${backup.archivist}`],
    ["Newest cut", backup.newest_cut && `number ${backup.newest_cut.number}, at ${time(backup.newest_cut.time_ms)}`],
  ])));
}

/** @param {RestoreProgress} restore */
function restoreCard(restore) {
  return card("Restore", { beside: stateBadge(restore.state) },
    h("div.padded.stack", null,
      restore.state === "running" && h("progress", { "aria-label": "Bytes restored", max: Math.max(1, restore.bytes), value: restore.bytes_done }),
      facts([
        ["From cut", restore.cut], ["Began", restore.began], ["Step", restore.step],
        ["Partitions", `${count(restore.partitions_done)} of ${count(restore.partitions)}`],
        ["Data", `${bytes(restore.bytes_done)} of ${bytes(restore.bytes)}`],
        ["Time left", restore.seconds_left !== null && `about ${seconds(restore.seconds_left)}`],
      ])),
    findings(restore.problems));
}
