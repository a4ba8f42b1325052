// The list of topics, with their sizes, rates, replicas and groups, and the deleted ones that the cluster still knows.

import { h } from "../core/dom.js";
import { byteRate, bytes, count, rate, time, words } from "../core/format.js";
import { Poll, SELDOM_MS } from "../core/poll.js";
import { actionButton } from "../parts/actions.js";
import { badge, card, heading, link, loaded, someLinks, toneOf } from "../parts/blocks.js";
import { checkbox } from "../parts/forms.js";
import { figures, Table } from "../parts/table.js";

/** @import { TopicRow } from "../../../types/api-core.js" */
/** @import { DeletedTopicList } from "../../../types/api-records.js" */

/** @param {TopicRow} topic */
export function topicState({ state, troubled_partitions: troubled }) {
  return h("span", { title: troubled > 0 ? `Partitions with a problem: ${count(troubled)}` : null }, badge(toneOf(state), words(state)));
}

/** @param {TopicRow} topic */
export function topicMarks(topic) {
  return [
    topic.internal && badge("neutral", "internal"), topic.link !== null && badge("info", topic.is_mirror ? "mirror" : "linked"),
    topic.has_group_beyond_end && badge("warn", "a group is beyond the log end"),
  ];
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
  const deleted = deletedCard(signal);
  return () => [
    heading("Topics", {
      beside: poll.data && h("span.muted", null, count(poll.data.total)),
      actions: actionButton("topic.create", { look: "primary" }),
    }),
    loaded(poll, (topics) => h("div.card", null, table.view(topics, h("span", { onchange: () => poll.refresh() }, checkbox("Internal topics", shown, "internal"))))),
    deleted(),
  ];
}

/** It is left out while there are none. @param {AbortSignal} signal */
function deletedCard(signal) {
  const poll = new Poll("deleted-topics", signal, { everyMs: SELDOM_MS });
  /** @type {Table<DeletedTopicList["topics"][number]>} */
  const table = new Table({
    label: "Deleted topics", key: (topic) => topic.topic_id, empty: "", sortBy: "Deleted",
    columns: [
      { title: "Name", value: ({ name }) => name, cell: ({ name }) => h("span.name", null, name) },
      figures("Partitions", (topic) => topic.partition_count, { minor: true }),
      figures("Deleted", (topic) => topic.deleted_ms, { format: time }),
      figures("Can be restored until", (topic) => topic.restorable_until_ms, { format: time, minor: true }),
      {
        title: "Actions", untitled: true,
        // By its id, because several deleted topics may have one name.
        cell: ({ name, topic_id: topic, restorable }) =>
          (restorable ? actionButton("topic.restore", { fixed: { topic }, text: "Restore", of: name }) : h("span.faint", null, "cannot be restored")),
      },
    ],
  });
  return () => poll.data !== null && poll.data.topics.length > 0 && card("Deleted topics", {}, table.view(poll.data.topics));
}
