// Transactions: the list, in which the longest open one comes first, and one with its partitions.

import { h } from "../core/dom.js";
import { count, duration, time } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { actionButton } from "../parts/actions.js";
import { card, heading, link, loaded, notice, stateBadge, tiles } from "../parts/blocks.js";
import { figures, Table } from "../parts/table.js";

/** @import { TransactionDetails, TransactionList } from "../../../types/api-records.js" */

const openFor = (/** @type {{started_ms: number | null}} */ { started_ms: started }) => (started === null ? null : Math.max(0, Date.now() - started));

/** @param {AbortSignal} signal */
export function transactionsPage(signal) {
  const poll = new Poll("transactions", signal);
  /** @type {Table<TransactionList["transactions"][number]>} */
  const table = new Table({
    label: "Transactions", key: (row) => row.transactional_id, empty: "There are no transactional ids that you may see.", sortBy: "Open for", search: (row) => row.transactional_id,
    columns: [
      { title: "Transactional id", value: (row) => row.transactional_id, cell: (row) => link("transactions", row.transactional_id) },
      { title: "State", value: ({ state }) => state, cell: ({ state }) => stateBadge(state) },
      { title: "Producer id", minor: true, cell: (row) => h("span.mono", null, row.producer_id) },
      figures("Partitions", (row) => row.partitions, { minor: true }),
      figures("Open for", openFor, { format: duration }),
    ],
  });
  return () => [
    heading("Transactions"),
    loaded(poll, ({ transactions, missing }) => [missing !== undefined && notice("warn", missing), h("div.card", null, table.view(transactions))]),
  ];
}

/**
 * @param {string} id
 * @param {AbortSignal} signal
 */
export function transactionPage(id, signal) {
  const poll = new Poll("transaction", signal, { query: () => ({ id }) });
  /** @type {Table<TransactionDetails["topics"][number]>} */
  const table = new Table({
    label: "Topics", key: ({ topic }) => topic, empty: "No transaction is open.", sortBy: "Topic",
    columns: [
      { title: "Topic", value: ({ topic }) => topic, cell: ({ topic }) => link("topics", topic) },
      { title: "Partitions", cell: ({ partitions }) => partitions.join(", ") },
    ],
  });
  return () => [
    heading(id, {
      above: ["Transactions", ["transactions"]],
      beside: poll.data && [stateBadge(poll.data.state), poll.data.started_ms !== null && h("span.muted", null, `since ${time(poll.data.started_ms)}`)],
      actions: poll.data?.state === "Ongoing" && actionButton("transaction.abort", { fixed: { transactional_id: id }, look: "danger" }),
    }),
    loaded(poll, (details) => [
      tiles([
        ["Open for", duration(openFor(details))], ["Timeout", duration(details.timeout_ms)], ["Producer id", details.producer_id],
        ["Producer epoch", count(details.producer_epoch)], ["Coordinator", `broker ${details.coordinator}`],
      ]),
      card("Written to", {}, table.view(details.topics)),
    ]),
  ];
}
