// One topic: its figures, and a tab each for its partitions, records, groups and configs.

import { h } from "../core/dom.js";
import { byteRate, bytes, count, plain, plural, rate, UNKNOWN } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { href } from "../core/router.js";
import { actionButton } from "../parts/actions.js";
import { card, facts, heading, link, loaded, stateBadge, tabs, tiles } from "../parts/blocks.js";
import { figures, Table } from "../parts/table.js";
import { historyCharts } from "./charts.js";
import { configsCard, pollConfigs } from "./configs.js";
import { groupsTable } from "./groups.js";
import { recordBrowser } from "./records.js";
import { survives, topicMarks, topicState } from "./topics.js";

/** @import { Child } from "../core/dom.js" */
/** @import { PartitionRow, Topic } from "../../../types/api-core.js" */

const TABS = ["partitions", "records", "groups", "settings"];

/**
 * @param {string} name
 * @param {string | undefined} wantedTab
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export function topicPage(name, wantedTab, query, signal) {
  const tab = TABS.find((candidate) => candidate === wantedTab) ?? "partitions";
  const table = partitionsTable(name, () => poll.refresh());
  /** @type {Poll<"topic">} */
  const poll = new Poll("topic", signal, { query: () => ({ name, ...(tab === "partitions" ? table.query() : { limit: 1 }) }) });
  const browser = tab === "records" ? recordBrowser(name, query, signal) : null;

  /** @returns {(topic: Topic) => Child} */
  function startTab() {
    if (browser) return ({ topic }) => browser.view(topic.partitions);
    if (tab === "groups") return groupsTable(name, signal);
    if (tab === "settings") return settingsTab(name, signal);
    const charts = historyCharts({ topic: name }, ["Records in", "Traffic"], signal);
    return ({ partitions }) => [charts(), h("div.card", null, table.view(partitions))];
  }

  const content = startTab();
  return () => {
    const topic = poll.data?.topic;
    return [
      heading(name, {
        above: ["Topics", ["topics"]],
        beside: topic && [topicState(topic), topicMarks(topic)],
        actions: topic && !topic.is_mirror && !topic.internal && actionButton("record.produce", { fixed: { topic: name }, look: "primary", done: browser?.reload }),
      }),
      loaded(poll, (answer) => [totals(answer), tabs(["topics", name], TABS, tab), content(answer)]),
    ];
  };
}

/** @param {Topic} answer */
function totals({ topic }) {
  return tiles([
    ["Partitions", count(topic.partitions)], ["Replicas", count(topic.replicas)], ["Survives the loss of", survives(topic.survives)],
    ["Size", bytes(topic.bytes)], ["Records, at most", count(topic.records)], ["Records in", rate(topic.records_per_second)], ["Groups", count(topic.group_count)],
  ]);
}

/**
 * @param {string} topic
 * @param {() => void} reload
 * @returns {Table<PartitionRow>}
 */
function partitionsTable(topic, reload) {
  return new Table({
    label: "Partitions", key: (row) => row.partition, empty: "The topic has no partitions.", sortBy: "Partition", reload,
    columns: [
      { title: "Partition", sort: "partition", cell: ({ partition }) => h("a", { href: href(["topics", topic, "records"], { partition }) }, partition) },
      { title: "State", sort: "state", cell: (row) => stateBadge(row.state) },
      { title: "Leader", sort: "leader", cell: (row) => row.leader ?? UNKNOWN },
      { title: "Replicas", cell: replicas },
      figures("Start offset", (row) => row.start_offset, { format: plain, minor: true }),
      figures("End offset", (row) => row.end_offset, { sort: "end_offset", format: plain, minor: true }),
      figures("Size", (row) => row.bytes, { sort: "bytes", format: bytes }),
      figures("Records in", (row) => row.records_per_second, { sort: "records_per_second", format: rate, minor: true }),
      figures("Bytes in", (row) => row.bytes_in_per_second, { format: byteRate, minor: true }),
    ],
  });
}

/** Each replica's broker, with a word for those that are not simply in sync. @param {PartitionRow} row */
function replicas(row) {
  return h("span.row", null, [...new Set([...row.replicas, ...row.observers, ...row.adding])].map((broker) => {
    const role = row.adding.includes(broker) ? "joins" : row.removing.includes(broker) ? "leaves" : row.observers.includes(broker) ? "observes" : null;
    const lags = role === null && !row.isr.includes(broker);
    return h("span.replica", { key: broker, class: lags ? "warn" : role ? "info" : null }, broker, lags ? " out of sync" : role && ` ${role}`);
  }));
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
function settingsTab(name, signal) {
  const fixed = { topic: name };
  const configs = configsCard(pollConfigs(fixed, signal));
  const done = () => location.assign(href(["topics"]));
  return (/** @type {Topic} */ answer) => [
    card("Placement and data", {
      actions: [
        actionButton("topic.add-partitions", { fixed }), actionButton("topic.set-replicas", { fixed }),
        actionButton("topic.trim", { fixed, look: "danger" }), actionButton("topic.delete", { fixed, look: "danger", done }),
      ],
    }, h("div.padded", null, facts([
      ["Id", h("span.mono", null, answer.id)],
      ["Survival goal", answer.goal !== null && survives(answer.goal)],
      ["Minimum in sync", `${plural(answer.min_insync_replicas, "replica")} in ${plural(answer.min_insync_dcs, "data centre")}`],
      ["Link", answer.topic.link !== null && link("links", answer.topic.link)],
    ]))),
    configs(actionButton("topic.configure", { fixed })),
  ];
}
