// Brokers, controllers and the balancer, and one broker with its configs.

import { h } from "../core/dom.js";
import { byteRate, bytes, count, plural, seconds, UNKNOWN } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { href } from "../core/router.js";
import { actionButton } from "../parts/actions.js";
import { badge, card, facts, findings, heading, link, loaded, notice, prose, stateBadge, tiles } from "../parts/blocks.js";
import { bar } from "../parts/chart.js";
import { figures, Table } from "../parts/table.js";
import { configsCard, pollConfigs } from "./configs.js";

/** @import { Balance, BrokerRow, Brokers } from "../../../types/api-core.js" */

const percent = (/** @type {number | null} */ value) => (value === null ? UNKNOWN : `${count(value)} %`);

/** @param {AbortSignal} signal */
export function brokersPage(signal) {
  const poll = new Poll("brokers", signal);
  const most = () => Math.max(0, ...(poll.data?.brokers ?? []).map(({ leaders }) => leaders));
  /** @type {Table<BrokerRow>} */
  const brokers = new Table({
    label: "Brokers", key: (broker) => broker.id, empty: "No broker has registered.", sortBy: "Broker",
    columns: [
      { title: "Broker", value: ({ id }) => id, cell: ({ id }) => h("a.nowrap", { href: href(["brokers", String(id)]) }, `Broker ${id}`) },
      { title: "State", value: ({ state }) => state, cell: ({ state, why }) => h("span.row", null, stateBadge(state), h("small.minor", null, prose(why.join("; ")))) },
      { title: "Place", value: ({ locality }) => locality },
      { title: "Address", minor: true, cell: ({ address }) => h("span.muted", null, address) },
      { title: "Leaders", number: true, value: ({ leaders }) => leaders, cell: ({ leaders }) => [count(leaders), bar(leaders, most())] },
      figures("Replicas", (broker) => broker.replicas, { minor: true }),
      figures("Size", (broker) => broker.bytes, { format: bytes, minor: true }),
      { title: "Disk", number: true, minor: true, value: (broker) => broker.disk_percent, cell: (broker) => percent(broker.disk_percent) },
      figures("Bytes in", (broker) => broker.bytes_in_per_second, { format: byteRate, minor: true }),
      figures("Bytes out", (broker) => broker.bytes_out_per_second, { format: byteRate, minor: true }),
    ],
  });
  /** @type {Table<Brokers["controllers"][number]>} */
  const controllers = new Table({
    label: "Controllers", key: ({ id }) => id, empty: "No controller is known.", sortBy: "Controller",
    columns: [
      { title: "Controller", value: ({ id }) => id, cell: ({ id }) => h("span.nowrap", null, `Controller ${id}`) },
      { title: "State", cell: (controller) => h("span.row", null, stateBadge(controller.state), controller.is_active && badge("info", "active")) },
      { title: "Place", value: ({ locality }) => locality },
      { title: "Address", minor: true, cell: ({ address }) => h("span.muted", null, address) },
    ],
  });
  const balancer = balancerCard();
  return () => [heading("Brokers"), loaded(poll, (answer) => [
    h("div.card", null, brokers.view(answer.brokers)),
    h("div.columns", null, balancer(answer.balance), card("Controllers", {}, controllers.view(answer.controllers))),
  ])];
}

function balancerCard() {
  /** @type {(now: number, planned: number, format?: (value: number) => string) => string} */
  const change = (now, planned, format = count) => (format(now) === format(planned) ? format(now) : `${format(now)} → ${format(planned)}`);
  /** @type {Table<Balance["brokers"][number]>} */
  const shares = new Table({
    label: "Planned shares", key: ({ broker }) => broker, empty: "The balancer has no plan yet.",
    columns: [
      { title: "Broker", cell: ({ broker }) => broker },
      { title: "Replicas", number: true, cell: ({ now, planned }) => change(now.replicas, planned.replicas) },
      { title: "Leaders", number: true, cell: ({ now, planned }) => change(now.leaders, planned.leaders) },
      { title: "Size", number: true, cell: ({ now, planned }) => change(now.bytes, planned.bytes, bytes) },
    ],
  });
  /** @type {Table<Balance["moving"][number]>} */
  const moves = new Table({
    label: "Moves", key: ({ topic, state }) => `${state?.partition} ${topic}`, empty: "",
    columns: [
      { title: "Moving", cell: ({ topic, state }) => [link("topics", topic), state && `/${state.partition}`] },
      { title: "From", cell: ({ state }) => state?.removing.join(", ") },
      { title: "To", cell: ({ state }) => state?.adding.join(", ") },
      { title: "Waits for", cell: (move) => prose(move.waits_for) },
    ],
  });
  return (/** @type {Balance | null} */ balance) => {
    if (balance === null) return card("Balancer", {}, h("p.empty", null, "The controller has not described the balancer."));
    const { state, moves_left: left, moves_total: total } = balance;
    return card("Balancer", { beside: stateBadge(state), actions: state !== "off" && actionButton(state === "paused" ? "balancer.resume" : "balancer.pause") },
      h("div.padded.stack", null,
        left > 0 && h("progress", { "aria-label": "Moves done", max: total, value: total - left }),
        facts([
          ["Mode", balance.mode],
          ["Left to do", left === 0 ? "nothing" : `${plural(left, "move")} of ${count(total)}, with ${bytes(balance.bytes_left)}`],
          ["Time left", left > 0 && balance.seconds_left > 0 && `about ${seconds(balance.seconds_left)}`],
          ["Waits for", prose(balance.waits_for.join("; "))],
          ["Notes", prose(balance.notes.join("; "))],
        ])),
      findings(balance.stuck.map((stuck) => ({ level: "weak", ...stuck }))),
      balance.moving.length > 0 && moves.view(balance.moving),
      left > 0 && shares.view(balance.brokers));
  };
}

/**
 * @param {string} id
 * @param {AbortSignal} signal
 */
export function brokerPage(id, signal) {
  const poll = new Poll("brokers", signal);
  const fixed = { broker: id };
  const settings = pollConfigs(fixed, signal);
  const configs = configsCard(settings);
  return () => {
    const broker = poll.data?.brokers.find((candidate) => String(candidate.id) === id);
    const placement = settings.data?.configs.find(({ key }) => key === "placement")?.value;
    return [
      heading(`Broker ${id}`, {
        above: ["Brokers", ["brokers"]],
        beside: broker && [stateBadge(broker.state), placement === "drain" && badge("info", broker.replicas > 0 ? "draining" : "drained"), h("span.muted", null, `${broker.locality}, ${broker.address}`)],
        actions: broker && [
          h("a.button", { href: href([], { lose: `broker ${id}` }) }, "Cost of its loss"),
          placement !== undefined && (placement === "drain" ? actionButton("broker.undrain", { fixed }) : actionButton("broker.drain", { fixed, look: "danger" })),
        ],
      }),
      loaded(poll, () => (broker === undefined ? notice("bad", "The cluster has no broker with this id.") : [
        broker.why.map((why) => notice("warn", prose(why))),
        tiles([
          ["Leaders", count(broker.leaders)], ["Replicas", count(broker.replicas)], ["Size", bytes(broker.bytes)], ["Disk in use", percent(broker.disk_percent)],
          ["Bytes in", byteRate(broker.bytes_in_per_second)], ["Bytes out", byteRate(broker.bytes_out_per_second)],
        ]),
        configs(null),
      ])),
    ];
  };
}
