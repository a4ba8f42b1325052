// Cluster links with their lag: the list, and one link with its topics and partitions.

import { h } from "../core/dom.js";
import { byteRate, capital, count, duration, plain, plural, seconds, time, UNKNOWN } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { actionButton } from "../parts/actions.js";
import { badge, card, command, facts, findings, heading, link, loaded, notice, prose, stateBadge, tiles, toneOf } from "../parts/blocks.js";
import { figures, Table } from "../parts/table.js";
import { historyCharts } from "./charts.js";

/** @import { Link, LinkSwitch, LinkTopic } from "../../../types/api-records.js" */
/** @typedef {NonNullable<LinkTopic["partitions"]>[number] & {topic: string}} LinkPartition */

/** @param {Link} row */
function linkState({ state, paused, problems }) {
  const level = problems.some((problem) => problem.level === "broken") ? "broken" : "weak";
  return h("span.row", null, stateBadge(state), paused && stateBadge("paused"), problems.length > 0 && badge(toneOf(level), plural(problems.length, "problem")));
}

/** @param {Link} row */
function peerOf(row) {
  return (row.peer ?? (row.peer_cluster || UNKNOWN)) + (row.peer_kind === "kafka" ? " (Kafka)" : "");
}

/** @param {AbortSignal} signal */
export function linksPage(signal) {
  const poll = new Poll("links", signal);
  const charts = historyCharts({}, ["Lag of links", "RPO of links"], signal);
  /** @type {Table<Link>} */
  const table = new Table({
    label: "Links", key: ({ name }) => name, empty: "", sortBy: "Name",
    columns: [
      { title: "Name", value: ({ name }) => name, cell: ({ name }) => link("links", name) },
      { title: "State", value: ({ state }) => state, cell: linkState },
      { title: "Other cluster", minor: true, value: peerOf },
      figures("Topics", (row) => row.topic_count, { minor: true }),
      figures("Groups", (row) => row.group_count, { minor: true }),
      figures("Traffic", (row) => row.bytes_per_second, { format: byteRate, minor: true }),
      figures("Lag", (row) => row.lag_records),
      figures("RPO", (row) => row.rpo_seconds, { format: seconds }),
    ],
  });
  return () => [heading("Links"), loaded(poll, ({ links }) => {
    if (links.length === 0) {
      return h("div.card.blank", null, h("h2", null, "This cluster has no links"),
        h("p.muted", null, "A link mirrors topics, with their offsets and transactions, from another region or from Kafka. This command shows whether one can be made:"),
        command("seawall link check --peer NAME --topics 'PREFIX*'"));
    }
    const problems = links.flatMap((row) => row.problems);
    return [h("div.card", null, table.view(links)), problems.length > 0 && card("Problems", {}, findings(problems)), charts()];
  })];
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function linkPage(name, signal) {
  const poll = new Poll("link", signal, { query: () => ({ name }) });
  /** @type {Table<LinkPartition>} */
  const table = new Table({
    label: "Partitions", key: (row) => `${row.partition} ${row.topic}`, empty: "No topic matches the link's patterns.", sortBy: "Topic", search: (row) => row.topic,
    columns: [
      { title: "Topic", value: (row) => row.topic, cell: (row) => link("topics", row.topic) },
      { title: "Partition", number: true, cell: (row) => row.partition },
      { title: "State", value: (row) => row.state, cell: (row) => h("span.row", null, row.state ? stateBadge(row.state) : UNKNOWN, h("small", null, row.detail)) },
      figures("End offset here", (row) => row.high_watermark, { format: plain, minor: true }),
      figures("End offset there", (row) => row.peer_high_watermark, { format: plain, minor: true }),
      figures("Lag", ({ state, high_watermark: here, peer_high_watermark: there }) => (state === null || here === null || there === null ? null : Math.abs(there - here))),
    ],
  });
  return () => [
    heading(name, {
      above: ["Links", ["links"]],
      beside: poll.data && linkState(poll.data),
      actions: poll.data && actionButton(poll.data.paused ? "link.resume" : "link.pause", { fixed: { link: name } }),
    }),
    loaded(poll, (row) => [
      tiles([
        ["Lag in records", count(row.lag_records)], ["RPO", seconds(row.rpo_seconds)], ["Traffic", byteRate(row.bytes_per_second)],
        ["Topics", count(row.topic_count)], ["Partitions", count(row.partition_count)], ["Groups", count(row.group_count)],
      ]),
      row.partial_rpo_seconds !== undefined && notice("info", `Partial RPO: ${seconds(row.partial_rpo_seconds)}, except for what is held back or not in the cut.`),
      row.problems.length > 0 && card("Problems", {}, findings(row.problems)),
      row.delayed.map((change) => notice("info", prose(change))),
      h("div.columns", null, settings(row), row.last_switch && lastSwitch(row.last_switch)),
      card("Partitions", {}, table.view(row.topics.flatMap((topic) => (topic.partitions ?? []).map((partition) => ({ ...partition, topic: topic.name }))))),
    ]),
  ];
}

/** @param {Link} row */
function settings(row) {
  const patterns = (/** @type {string[]} */ list) => list.length > 0 && h("span.row", null, list.map((pattern) => h("code", null, pattern)));
  return card("Settings", {}, h("div.padded.paired", null, facts([
    ["Other cluster", peerOf(row)],
    ["Last heard from", row.peer_silent_seconds !== null && `${seconds(row.peer_silent_seconds)} ago`],
    ["Turn", row.turn],
    ["Topics", patterns(row.patterns.topics)],
    ["Except", patterns(row.patterns.excluded_topics)],
    ["Groups", patterns(row.patterns.groups)],
    ["Transactional ids", patterns(row.patterns.transactional_ids)],
    ["Users", patterns(row.patterns.users)],
    ["Maximum lag", row.max_lag_seconds === null ? "off" : seconds(row.max_lag_seconds)],
    ["Throttle", row.throttle_bytes_per_second === null ? "off" : byteRate(row.throttle_bytes_per_second)],
    ["Redirect", row.redirect ? "on" : "off"],
  ])));
}

/** @param {LinkSwitch} last */
function lastSwitch(last) {
  return card("Last switch", { beside: stateBadge(last.failure ? "failed" : last.ended ? "done" : "running") }, h("div.padded.stack", null,
    facts([
      ["Kind", capital(last.kind)], ["Began", time(last.began_ms)], ["Took", last.ended && duration(last.took_ms)], ["Step", last.step],
      ["Failure", prose(last.failure ?? "")], ["Records lost", count(last.lost_records)], ["Records set aside", count(last.rewound_records)],
    ]),
    last.warnings.map((warning) => notice("warn", prose(warning)))));
}
