// The configs of a topic or a broker, with where each value comes from.

import { h } from "../core/dom.js";
import { Poll, SELDOM_MS } from "../core/poll.js";
import { badge, card, loaded, prose } from "../parts/blocks.js";
import { Table } from "../parts/table.js";

/** @import { Child } from "../core/dom.js" */
/** @import { Configs } from "../../../types/api-core.js" */

/**
 * @param {{topic: string} | {broker: string}} owner
 * @param {AbortSignal} signal
 */
export function pollConfigs(owner, signal) {
  return new Poll("configs", signal, { query: () => owner, everyMs: SELDOM_MS });
}

/** @param {Poll<"configs">} poll */
export function configsCard(poll) {
  /** @type {Table<Configs["configs"][number]>} */
  const table = new Table({
    label: "Configs", key: (config) => config.key, empty: "There are no configs.", sortBy: "Source", search: (config) => config.key,
    columns: [
      { title: "Key", value: (config) => config.key, cell: (config) => h("span.mono", null, config.key) },
      { title: "Value", cell: (config) => h("span.mono", null, config.value) },
      {
        title: "Source",
        // What somebody has set comes first.
        value: ({ source, key }) => `${Number(source === "default")} ${source} ${key}`,
        cell: ({ source }) => (source === "default" ? h("span.faint", null, source) : badge("info", source)),
      },
      { title: "Meaning", minor: true, cell: (config) => h("span.muted", null, prose(config.doc)) },
    ],
  });
  return (/** @type {Child} */ actions) => card("Configs", { actions }, loaded(poll, ({ configs }) => table.view(configs)));
}
