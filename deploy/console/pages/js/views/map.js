// The first page: where the nodes are, how they are, what the loss of any part would cost now, and the findings of the cluster's health.

import { h } from "../core/dom.js";
import { capital, count, duration, plural, seconds, words } from "../core/format.js";
import { Poll } from "../core/poll.js";
import { remember } from "../core/router.js";
import { badge, card, facts, findings, heading, loaded, prose, stateBadge, tiles, toneOf } from "../parts/blocks.js";
import { icon } from "../parts/icons.js";

/** @import { Child } from "../core/dom.js" */
/** @import { ClusterMap, DataCentre, Loss, MapBackup, MapLink, MapNode, Rack, Region } from "../../../types/api-core.js" */

/**
 * Something on the map that can be chosen. Its `loss` is undefined if the map does not carry it, and the server has to be asked.
 * @typedef {{id: string, title: string, loss: Loss | null | undefined, state?: string, isOutside?: boolean}} Part
 */

/** The button for a part. @typedef {(part: Part, selector: string, ...children: Child[]) => Child} Choice */

const isGone = (/** @type {string | undefined} */ state) => state === "down" || state === "lost";

const regionPart = (/** @type {Region} */ { id, state }) => ({ id, title: `region ${id}`, state, loss: undefined });
const dcPart = (/** @type {DataCentre} */ dc) => ({ id: dc.id, title: `data centre ${dc.id}`, state: dc.state, loss: dc.if_lost });
const rackPart = (/** @type {Rack} */ rack) => ({ id: rack.id, title: `rack ${rack.id}`, state: rack.state, loss: rack.if_lost ?? undefined });
const nodePart = (/** @type {MapNode} */ { id, state }) => ({ id, title: id, state, loss: undefined });
const linkPart = (/** @type {MapLink} */ link) => ({ id: `link ${link.name}`, title: `the other cluster of link ${link.name}`, loss: link.if_lost, isOutside: true });
const backupPart = (/** @type {MapBackup} */ backup) => ({ id: "the backup", title: "the backup", loss: backup.if_lost, isOutside: true });

/**
 * Data centres come first, because a visit begins with the first part that is still there.
 * @param {ClusterMap} map
 * @returns {Part[]}
 */
function partsOf(map) {
  const dcs = map.regions.flatMap((region) => region.dcs);
  const racks = dcs.flatMap((dc) => dc.racks);
  return [
    ...dcs.map(dcPart), ...map.regions.map(regionPart), ...racks.map(rackPart), ...racks.flatMap((rack) => rack.nodes).map(nodePart),
    ...map.links.map(linkPart), ...(map.backup ? [backupPart(map.backup)] : []),
  ];
}

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export function mapPage(query, signal) {
  const poll = new Poll("map", signal);
  let chosenId = query.get("lose");
  /** @type {{id: string, ending: AbortController, poll: Poll<"loss">} | null} */
  let asked = null;

  /** Polls the loss of the chosen part if the map does not carry it, and that of no other. @param {Part | undefined} part */
  function askAbout(part) {
    const id = part?.loss === undefined ? part?.id : undefined;
    if (asked?.id === id) return;
    asked?.ending.abort();
    const ending = new AbortController();
    asked = id === undefined ? null : { id, ending, poll: new Poll("loss", AbortSignal.any([signal, ending.signal]), { query: () => ({ of: id }) }) };
  }

  /** @param {ClusterMap} map */
  function view(map) {
    const parts = partsOf(map);
    const chosen = parts.find(({ id }) => id === chosenId) ?? parts.find(({ state }) => !isGone(state)) ?? parts[0];
    const isDown = map.state === "down";
    askAbout(isDown ? undefined : chosen);
    /** @type {Choice} */
    const choice = (part, selector, ...children) =>
      h(`button.${selector}`, { key: part.id, type: "button", "aria-pressed": part.id === chosen?.id, onclick: () => remember({ lose: (chosenId = part.id) }) }, children);
    return [
      totals(map),
      h("div.overview", null,
        card("Sites", { beside: h("span.muted", null, "Choose any part to see what its loss would cost now.") },
          h("div.map", null, map.regions.map((region) => regionView(region, choice)), outside(map, choice)),
          chosen && lossPanel(chosen, map, asked?.poll)),
        health(map, poll.failure === null)),
    ];
  }

  return () => [heading("Map"), loaded(poll, view),
    poll.failure?.kind === "denied" && h("p", null, "The map needs the right to describe the cluster. You can still use your ", h("a", { href: "#/topics" }, "topics"), ".")];
}

/**
 * @param {ClusterMap} map
 * @param {boolean} isCurrent
 */
function health({ state, problems, summary, findings: list }, isCurrent) {
  return card("Health", { beside: problems > 0 && badge(toneOf(state), plural(problems, "problem")) },
    state === "healthy" && isCurrent
      ? h("div.well.good", null, icon("good"), h("b", null, "Nothing needs your attention."), h("span.muted", null, summary))
      : h("p.summary", null, isCurrent ? null : "When last seen: ", prose(summary), state === "down" && list.length > 0 && " These are the last findings before that."),
    findings(list));
}

/** @param {ClusterMap} map */
function totals(map) {
  return tiles([
    ["Active brokers", `${count(map.active_brokers)} of ${count(map.brokers)}`, map.active_brokers !== map.brokers && "warn"],
    ["All topics", count(map.topics)],
    ["Partitions", count(map.partitions)],
    ["Under-replicated", count(map.under_replicated), Boolean(map.under_replicated) && "warn"],
    ["Below min. ISR", count(map.under_min_isr), Boolean(map.under_min_isr) && "bad"],
    ["Offline", count(map.offline_partitions), Boolean(map.offline_partitions) && "bad"],
  ]);
}

/** A site that is up says so only to screen readers, which leaves the eye to those that are not. @param {string} state */
function siteState(state) {
  return [" ", state === "up" ? h("span.unseen", null, "up") : stateBadge(state)];
}

/**
 * @param {Region} region
 * @param {Choice} choice
 */
function regionView(region, choice) {
  return h("div.site.region", { key: region.id, role: "group", "aria-label": `Region ${region.id}` },
    choice(regionPart(region), "title", icon("region"), h("span.kind", null, "Region "), h("b", null, region.name), siteState(region.state)),
    h("div.dcs", null, region.dcs.map((dc) => dcView(dc, choice))));
}

/**
 * @param {DataCentre} dc
 * @param {Choice} choice
 */
function dcView(dc, choice) {
  return h("div.site.dc", { key: dc.id, class: isGone(dc.state) ? "gone" : null, role: "group", "aria-label": `Data centre ${dc.id}` },
    choice(dcPart(dc), "title", h("span.kind", null, "Data centre "), h("b", null, dc.name), siteState(dc.state)),
    h("div.racks", null, dc.racks.map((rack) =>
      h("div.site.rack", { key: rack.id, role: "group", "aria-label": `Rack ${rack.id}` },
        choice(rackPart(rack), "title", h("span.kind", null, "Rack "), h("span.name", null, rack.name), siteState(rack.state)),
        h("div.nodes", null, rack.nodes.map((node) => nodeView(node, choice)))))),
    !isGone(dc.state) && dc.if_lost && h("p.forecast", null, h("span.muted", null, "If lost "), badge(toneOf(dc.if_lost.level), dc.if_lost.verdict)));
}

/**
 * @param {MapNode} node
 * @param {Choice} choice
 */
function nodeView(node, choice) {
  const work = node.is_active_controller ? "active" : node.leaders !== null && `leads ${count(node.leaders)}`;
  return choice(nodePart(node), "node",
    h("span.toned", { class: toneOf(node.state) }, icon(node.role)), h("span.name", null, capital(node.id)), " ",
    node.state === "up" ? h("small", null, h("span.unseen", null, "up "), work) : h("small.toned", { class: toneOf(node.state) }, node.state));
}

/**
 * The other clusters and the backup, each on a wire that shows which way the records go.
 * @param {ClusterMap} map
 * @param {Choice} choice
 */
function outside({ links, backup }, choice) {
  /** @type {(level: string, direction: string, text: string) => Child} */
  const wire = (level, direction, text) => h("div.wire", { class: `${toneOf(level)} ${direction}` }, h("i"), h("span", null, text));
  const rpo = (/** @type {number | null} */ value) => (value === null ? "RPO unknown" : `RPO ${seconds(value)}`);
  return (links.length > 0 || backup !== null) && h("div.outside", null,
    links.map((link) => h("div", { key: link.name },
      wire(link.level, link.direction, rpo(link.rpo_seconds) + (link.lag_records === null ? "" : `, lag ${count(link.lag_records)}`)),
      choice(linkPart(link), "remote", icon("links"),
        h("span", null, h("span.kind", null, "Link "), h("b", null, link.name), " ",
          h("small", null, `${link.direction === "in" ? "from" : "to"} ${link.peer ?? "a mirror"}${link.peer_kind === "kafka" ? " (Kafka)" : ""}`)),
        " ", badge(toneOf(link.level), link.level === "ok" ? words(link.state) : link.level)))),
    backup && h("div", null,
      wire(backup.level, "out", rpo(backup.rpo_seconds)),
      choice(backupPart(backup), "remote", icon("backup"),
        h("span", null, h("b", null, "Backup"), " ", h("small", null, backup.store && `to store ${backup.store}`)),
        " ", badge(toneOf(backup.level), backup.level === "ok" ? "running" : backup.level))));
}

/**
 * @param {Part} part
 * @param {ClusterMap} map
 * @param {Poll<"loss"> | undefined} asked
 */
function lossPanel(part, map, asked) {
  const isDown = map.state === "down";
  const loss = isDown ? null : (part.loss ?? asked?.data?.loss);
  const whyWhileUp = map.has_controller ? "The controller has not finished its forecast yet." : "There is no forecast while no controller is active.";
  const why = isDown ? "There is no forecast while the cluster is down." : whyWhileUp;
  return h("section.loss", { "aria-label": "Cost of the loss" },
    h("header", { "aria-live": "polite" },
      h("h3", null, isGone(part.state) ? `If ${part.title} stayed away` : `If ${part.title} were lost now`),
      loss && h("b.verdict", { class: toneOf(loss.level) }, icon(toneOf(loss.level)), capital(loss.verdict))),
    h("div.stack", null,
      loss && isGone(part.state) && h("p.muted", null, "It is down already. What that has stopped is among the findings, and is not counted here."),
      loss ? lossView(loss, part.isOutside ?? false) : asked ? loaded(asked, () => null) : h("p.muted", null, why)));
}

/**
 * @param {Loss} loss
 * @param {boolean} isOutside The loss of a backup or another cluster elects no leaders here, so it has no pause.
 */
function lossView(loss, isOutside) {
  const partitions = (/** @type {number} */ number) => (number === 0 ? "none" : [count(number), h("small", null, number === 1 ? " partition" : " partitions")]);
  const pause = (/** @type {number | null} */ ms) => (ms === null ? "until you act" : ms === 0 ? "none" : duration(ms));
  return [
    !isOutside && tiles([
      ["Would stop", partitions(loss.stopped), loss.stopped > 0 && "bad"],
      ["Degraded", partitions(loss.degraded), loss.degraded > 0 && "warn"],
      ["Only copy", partitions(loss.only_copy), loss.only_copy > 0 && "bad"],
      ["Pause if killed", pause(loss.pause_after_kill_ms)],
      ["Pause if silent", pause(loss.pause_after_silence_ms)],
    ]),
    loss.details.length > 0 && facts(loss.details.map(({ label, text }) => [capital(label), prose(text)])),
  ];
}
