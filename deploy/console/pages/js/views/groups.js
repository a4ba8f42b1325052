// Consumer groups with their lag: the list, and one group with its partitions and members.

import { h } from "../core/dom.js";
import { compact, count, plain, rate, UNKNOWN } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { href } from "../core/router.js";
import { actionButton } from "../parts/actions.js";
import { badge, card, heading, link, loaded, notice, prose, someLinks, stateBadge, tiles } from "../parts/blocks.js";
import { bar } from "../parts/chart.js";
import { figures, Table } from "../parts/table.js";
import { historyCharts } from "./charts.js";

/** @import { Column } from "../parts/table.js" */
/** @import { GroupPartition, GroupRow, Member } from "../../../types/api-core.js" */

/**
 * The lag, with a bar that compares it with the others that are shown.
 * @template {{lag: number | null}} Row
 * @param {() => Row[] | undefined} shown
 * @returns {Column<Row>}
 */
function lagColumn(shown) {
  const most = () => Math.max(0, ...(shown() ?? []).map(({ lag }) => lag ?? 0));
  return { title: "Lag", sort: "lag", number: true, cell: ({ lag }) => [h("span", { class: lag ? null : "faint" }, count(lag)), bar(lag ?? 0, most())] };
}

/** @param {number | null} perSecond */
function trend(perSecond) {
  if (perSecond === null || Math.abs(perSecond) < 0.5) return h("span.faint", null, perSecond === null ? UNKNOWN : "steady");
  return h("span.toned", { class: perSecond > 0 ? "warn" : "good" }, `${perSecond > 0 ? "+" : "−"}${compact(Math.abs(perSecond))}/s`);
}

/**
 * @param {string | null} topic Lists only its groups, with their lag in it.
 * @param {AbortSignal} signal
 */
export function groupsTable(topic, signal) {
  /** @type {Table<GroupRow>} */
  const table = new Table({
    label: "Groups", key: (group) => group.name, sortBy: "Lag", search: true, reload: () => poll.refresh(),
    empty: () => {
      if (poll.data?.freshness.problem) return "No groups are known while figures are missing.";
      return topic === null ? "There are no groups that you may see." : "No group that you may see reads this topic.";
    },
    columns: [
      { title: "Name", sort: "name", cell: (group) => h("span.row", null, link("groups", group.name), group.is_beyond_end && badge("warn", "beyond the log end")) },
      { title: "State", sort: "state", cell: (group) => stateBadge(group.state) },
      figures("Members", (group) => group.members, { sort: "members", minor: true }),
      lagColumn(() => poll.data?.rows),
      { title: "Trend", sort: "lag_per_second", number: true, cell: (group) => trend(group.lag_per_second) },
      figures("Commits", (group) => group.records_per_second, { sort: "records_per_second", format: rate, minor: true }),
      { title: "Topics", sort: "topics", minor: true, cell: (group) => someLinks("topics", group.topics, group.topic_count) },
    ],
  });
  /** @type {Poll<"groups">} */
  const poll = new Poll("groups", signal, { query: () => ({ ...table.query(), topic }) });
  return () => loaded(poll, (groups) => h("div.card", null, table.view(groups)));
}

/** @param {AbortSignal} signal */
export function groupsPage(signal) {
  const groups = groupsTable(null, signal);
  return () => [heading("Groups"), groups()];
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function groupPage(name, signal) {
  const clientOf = (/** @type {string | null} */ id) => poll.data?.members.find((member) => member.member_id === id)?.client_id || id;
  /** @type {Table<GroupPartition>} */
  const partitions = new Table({
    label: "Partitions", key: (row) => `${row.partition} ${row.topic}`, empty: "The group has no offsets.", sortBy: "Topic", search: true, reload: () => poll.refresh(),
    columns: [
      { title: "Topic", sort: "partition", cell: (row) => link("topics", row.topic) },
      { title: "Partition", number: true, cell: (row) => row.partition },
      { title: "Committed offset", sort: "current_offset", number: true, minor: true, cell: committed },
      figures("End offset", (row) => row.log_end_offset, { sort: "log_end_offset", format: plain, minor: true }),
      lagColumn(() => poll.data?.partitions.rows),
      { title: "Member", sort: "member_id", minor: true, cell: (row) => h("span.muted", { title: row.member_id }, clientOf(row.member_id) ?? UNKNOWN) },
    ],
  });
  /** @type {Poll<"group">} */
  const poll = new Poll("group", signal, { query: () => ({ name, ...partitions.query() }) });
  const members = membersTable();
  const charts = historyCharts({ group: name }, ["Lag", "Records committed"], signal);
  const fixed = { group: name };
  const done = () => location.assign(href(["groups"]));
  return () => [
    heading(name, {
      above: ["Groups", ["groups"]],
      beside: poll.data && stateBadge(poll.data.group.state),
      actions: poll.data && [actionButton("group.delete", { fixed, look: "danger", done }), actionButton("group.reset", { fixed, look: "primary" })],
    }),
    loaded(poll, ({ group, ...answer }) => [
      answer.warnings.map((warning) => notice("warn", prose(warning))),
      tiles([
        ["Lag", count(group.lag), group.is_beyond_end && "warn"], ["Trend", trend(group.lag_per_second)], ["Members", count(group.members)], ["Topics", count(group.topic_count)],
        ["Protocol", group.kind], ["Assignor", answer.assignor || UNKNOWN], ["Coordinator", `broker ${group.coordinator}`],
      ]),
      charts(),
      card("Offsets", {}, partitions.view(answer.partitions)),
      card("Members", {}, members.view(answer.members)),
    ]),
  ];
}

/** Leads to the record that the group would read next. @param {GroupPartition} row */
function committed({ topic, partition, current_offset: from }) {
  return from === null ? UNKNOWN : h("a", { href: href(["topics", topic, "records"], { partition, from }), title: "Show the records from here" }, from);
}

/** @returns {Table<Member>} */
function membersTable() {
  return new Table({
    label: "Members", key: (member) => member.member_id, empty: "The group has no members now.", sortBy: "Client",
    columns: [
      { title: "Client", value: (member) => member.client_id },
      { title: "Host", value: (member) => member.host },
      { title: "Member id", minor: true, cell: (member) => h("span.mono.muted", null, member.member_id, member.instance_id && ` (instance ${member.instance_id})`) },
      figures("Partitions", (member) => member.assigned.reduce((sum, { partitions }) => sum + partitions.length, 0)),
      { title: "Topics", minor: true, cell: ({ assigned }) => someLinks("topics", assigned.slice(0, 3).map(({ topic }) => ({ name: topic })), assigned.length) },
    ],
  });
}
