// The list of topics, with their sizes, rates, replicas and groups.

import { h } from "../core/dom.js";
import { byteRate, bytes, count, rate, words } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { actionButton } from "../parts/actions.js";
import { badge, heading, link, loaded, someLinks, toneOf } from "../parts/blocks.js";
import { checkbox } from "../parts/forms.js";
import { figures, Table } from "../parts/table.js";

/** @import { TopicRow } from "../../../types/api-core.js" */

/** @param {TopicRow} topic */
export function topicState({ state, troubled_partitions: troubled }) {
  return h("span", { title: troubled > 0 ? `Partitions with a problem: ${count(troubled)}` : null }, badge(toneOf(state), words(state)));
}

/** @param {TopicRow} topic */
export function topicMarks(topic) {
  return [topic.internal && badge("neutral", "internal"), topic.link !== null && badge("info", topic.is_mirror ? "mirror" : "linked")];
}

/** @param {string | null} loss */
export function survives(loss) {
  return loss === "dc" ? "data centre" : (loss ?? "nothing");
}

/** @param {AbortSignal} signal */
export function topicsPage(signal) {
  const shown = { internal: false };
  /** @type {Table<TopicRow>} */
  const table = new Table({
    label: "Topics", key: (topic) => topic.name, empty: "There are no topics that you may see.", sortBy: "Name", search: true, reload: () => poll.refresh(),
    columns: [
      { title: "Name", sort: "name", cell: (topic) => h("span.row", null, link("topics", topic.name), topicMarks(topic)) },
      { title: "State", sort: "state", cell: topicState },
      figures("Partitions", (topic) => topic.partitions, { sort: "partitions", minor: true }),
      figures("Replicas", (topic) => topic.replicas, { sort: "replicas", minor: true }),
      { title: "Survives", minor: true, cell: (topic) => h("span.muted.nowrap", null, survives(topic.survives)) },
      figures("Size", (topic) => topic.bytes, { sort: "bytes", format: bytes }),
      figures("Records in", (topic) => topic.records_per_second, { sort: "records_per_second", format: rate, minor: true }),
      figures("Bytes in", (topic) => topic.bytes_in_per_second, { sort: "bytes_in_per_second", format: byteRate, minor: true }),
      figures("Bytes out", (topic) => topic.bytes_out_per_second, { sort: "bytes_out_per_second", format: byteRate, minor: true }),
      figures("Lag", (topic) => topic.lag, { sort: "lag" }),
      { title: "Groups", sort: "groups", minor: true, cell: (topic) => someLinks("groups", topic.groups.slice(0, 2), topic.group_count) },
    ],
  });
  const poll = new Poll("topics", signal, { query: () => ({ ...table.query(), internal: shown.internal || null }) });
  return () => [
    heading("Topics", {
      beside: poll.data && h("span.muted", null, count(poll.data.total)),
      actions: [actionButton("topic.restore"), actionButton("topic.create", { look: "primary" })],
    }),
    loaded(poll, (topics) => h("div.card", null, table.view(topics, h("span", { onchange: () => poll.refresh() }, checkbox("Internal topics", shown, "internal"))))),
  ];
}
