// The small pieces that pages are made of: headings, cards, badges, notices, findings and links.

import { h, redraw } from "../core/dom.js";
import { capital, count, words } from "../core/format.js";
import { href } from "../core/router.js";
import { icon } from "./icons.js";

/** @import { Failure } from "../core/api.js" */
/** @import { Child } from "../core/dom.js" */
/** @import { Finding } from "../../../types/api-core.js" */
/** @typedef {"good" | "warn" | "bad" | "info" | "neutral"} Tone */

const LONG_TITLE_CHARACTERS = 100;

/** The tone of each state that the server names. All others are neutral. @type {Record<Exclude<Tone, "neutral">, string[]>} */
const TONES = {
  good: ["ok", "up", "healthy", "Stable", "balanced", "running", "done", "mirroring", "owning", "agrees", "allow", "CompleteCommit"],
  warn: ["weak", "troubled", "demoted", "stopping", "partly-down", "under-replicated", "paused", "stuck", "stopped", "closed", "missing",
    "Assigning", "Reconciling", "PreparingRebalance", "CompletingRebalance"],
  bad: ["broken", "down", "lost", "offline", "no-writes", "fenced", "diverged", "overtaken", "failed", "deny"],
  info: ["note", "evacuated", "moving", "waiting", "resyncing", "taking-over", "draining", "Ongoing", "PrepareCommit", "PrepareAbort"],
};

/**
 * @param {string} state
 * @returns {Tone}
 */
export function toneOf(state) {
  return /** @type {const} */ (["good", "warn", "bad", "info"]).find((tone) => TONES[tone].includes(state)) ?? "neutral";
}

/**
 * @param {Tone} tone
 * @param {Child} text
 */
export function badge(tone, text) {
  return h("span.badge", { class: tone }, text);
}

/** @param {string} state */
export function stateBadge(state) {
  return badge(toneOf(state), words(state));
}

/**
 * @param {string} title
 * @param {{above?: [string, string[]], beside?: Child, actions?: Child}} [more] `above` is the title and the path of the list that has this page.
 */
export function heading(title, { above, beside, actions } = {}) {
  return h("header.heading", null, above && h("a.above", { href: href(above[1]) }, above[0]), h("h1", null, title), beside, actions && h("div.actions", null, actions));
}

/**
 * @param {string} title
 * @param {{beside?: Child, actions?: Child}} more
 * @param {...Child} children
 */
export function card(title, { beside, actions }, ...children) {
  return h("section.card", { key: title, "aria-label": title },
    h("header", null, h("h2", null, title), beside, actions && h("div.actions", null, actions)), children);
}

/** A row of large figures, each with its label and perhaps a tone. @param {([string, Child] | [string, Child, Tone | false])[]} figures */
export function tiles(figures) {
  return h("dl.tiles", null, figures.map(([label, value, tone]) => h("div", { class: tone || null }, h("dt", null, label), h("dd", null, value))));
}

/** Labelled lines. Those without a value are left out. @param {[string, Child][]} lines */
export function facts(lines) {
  return h("dl.facts", null, lines.filter(([, value]) => value || value === 0).map(([label, value]) => [h("dt", null, label), h("dd", null, value)]));
}

/** The server's sentences. Commands, flags and settings between backquotes become code. Other backquotes may belong to a name, and stay. @param {string} text */
export function prose(text) {
  return text && text.split(/(?<![^\s(])`((?:seawall |--)[^`]+|[a-z]+(?:\.[a-z]+)+)`/).map((part, index) => (index % 2 === 1 ? h("code", null, part) : part));
}

/**
 * @param {Tone} tone
 * @param {...Child} children
 */
export function notice(tone, ...children) {
  return h("div.notice", { class: tone }, icon(tone), h("div", null, children));
}

/** @param {Failure | null} failure */
export function failureNotice(failure) {
  if (failure === null) return null;
  const lead = failure.kind === "denied" ? "Denied. " : failure.kind === "unreachable" ? "The cluster does not answer. " : null;
  return h("div.failure", { role: "alert" }, notice(failure.kind === "denied" ? "warn" : "bad", lead && h("b", null, lead), failure.message));
}

/**
 * Shows the answer of a poll, or else why there is none.
 * @template Data
 * @param {{data: Data | null, failure: Failure | null}} poll
 * @param {(data: Data) => Child} view
 */
export function loaded(poll, view) {
  return poll.data === null ? (failureNotice(poll.failure) ?? h("p.empty.loading", null, "Loading…")) : view(poll.data);
}

/** @param {(Pick<Finding, "level" | "what" | "next"> & Partial<Finding>)[]} list */
export function findings(list) {
  return h("ul.findings", null, list.map(({ level, kind, what, why = "", cost = "", next_loss: nextLoss = "", next }) => {
    // Those of links and of the backup have their reasons in `what`, which would make a heading of many lines.
    const [title = "", ...reasons] = why === "" && what.length > LONG_TITLE_CHARACTERS ? what.split("; ") : [what];
    return h("li.finding", { key: kind },
      h("header", null, stateBadge(level), h("h3", null, prose(title))),
      facts([["Why", prose(why || reasons.join("; "))], ["Cost", prose(cost)], ["Next loss", prose(nextLoss)], ["To do", prose(next)]]));
  }));
}

/** The button that has last copied something, and whether that worked. @type {{text: string, says: string} | null} */
let copied = null;

/**
 * @param {string} text
 */
function copyButton(text) {
  const onclick = async () => {
    copied = { text, says: await navigator.clipboard.writeText(text).then(() => "Copied", () => "The browser has refused") };
    redraw();
  };
  // Browsers have no clipboard for pages that come from another machine without TLS.
  return isSecureContext && h("button.quiet", { type: "button", onclick, onblur: () => (copied = null) }, copied?.text === text ? copied.says : "Copy");
}

/** @param {string} text */
export function command(text) {
  return h("div.command", { role: "group", "aria-label": "Command" }, h("pre", null, text), copyButton(text));
}

/**
 * @param {string[]} base The path of the first tab.
 * @param {string[]} names
 * @param {string} current
 */
export function tabs(base, names, current) {
  return h("nav.tabs", { "aria-label": "Sections" }, names.map((name, index) =>
    h("a", { href: href(index === 0 ? base : [...base, name]), "aria-current": name === current ? "page" : null }, capital(name))));
}

/**
 * @param {"topics" | "groups" | "links" | "transactions"} list
 * @param {string} name
 */
export function link(list, name) {
  return h("a", { key: name, href: href([list, name]) }, name);
}

/**
 * Links to the first few of `total` topics or groups.
 * @param {"topics" | "groups"} list
 * @param {{name: string}[]} some
 * @param {number} total
 */
export function someLinks(list, some, total) {
  return h("span.names", null, some.map(({ name }) => link(list, name)), total > some.length && h("span.muted", null, `+${count(total - some.length)}`));
}
