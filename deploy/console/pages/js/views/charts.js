// Charts of the last hour: the page for the cluster, and those that topics and groups show.

import { h } from "../core/dom.js";
import { byteRate, bytes, compact, rate, seconds, timeZone } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { heading, loaded } from "../parts/blocks.js";
import { Chart } from "../parts/chart.js";

/** The server adds a point about every 10 s. */
const EVERY_MS = 5000;

/**
 * `lines` maps the server's series to their names. An optional chart is left out while it has no figures.
 * @type {Record<string, {format: (value: number | null | undefined) => string, lines: Record<string, string>, binary?: boolean, optional?: boolean}>}
 */
const CHARTS = {
  "Records in": { format: rate, lines: { records_per_second: "" } },
  "Traffic": { format: byteRate, binary: true, lines: { bytes_in_per_second: "in", bytes_out_per_second: "out" } },
  "Lag of groups": { format: compact, lines: { lag: "" } },
  "Size": { format: bytes, binary: true, lines: { bytes: "" } },
  "Partitions in trouble": { format: compact, lines: { under_replicated: "under-replicated", offline_partitions: "offline" } },
  "Active brokers": { format: compact, lines: { active_brokers: "" } },
  "Lag of links": { format: compact, optional: true, lines: { link_lag_records: "" } },
  "RPO of links": { format: seconds, optional: true, lines: { link_rpo_seconds: "" } },
  "RPO of the backup": { format: seconds, optional: true, lines: { backup_rpo_seconds: "" } },
  "Lag": { format: compact, lines: { lag: "" } },
  "Records committed": { format: rate, lines: { records_per_second: "" } },
};

/**
 * @param {{topic?: string, group?: string}} owner
 * @param {string[]} titles
 * @param {AbortSignal} signal
 */
export function historyCharts(owner, titles, signal) {
  const poll = new Poll("history", signal, { query: () => owner, everyMs: EVERY_MS });
  const charts = titles.flatMap((title) => {
    const kind = CHARTS[title];
    return kind ? [{ ...kind, chart: new Chart(title, kind.format, kind.binary) }] : [];
  });
  return () => loaded(poll, (history) => h("div.charts", null, charts.map(({ chart, lines, optional }) => {
    const series = Object.entries(lines).map(([key, name]) => ({ name, values: history.series[key] ?? [] }));
    return (!optional || series.some(({ values }) => values.some((value) => value !== null))) && chart.view(history, series);
  })));
}

/** @param {AbortSignal} signal */
export function chartsPage(signal) {
  const titles = ["Records in", "Traffic", "Lag of groups", "Size", "Partitions in trouble", "Active brokers", "Lag of links", "RPO of links", "RPO of the backup"];
  const charts = historyCharts({}, titles, signal);
  return () => [heading("Charts", { beside: h("span.muted", null, `Up to an hour, as far as the console has seen it. Times are in ${timeZone()}.`) }), charts()];
}
