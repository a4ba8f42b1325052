// What surrounds every page: the navigation, the cluster's state, the age of the figures, the user and the theme.

import { Failure, post } from "../core/api.js";
import { h, redraw } from "../core/dom.js";
import { capital, duration, plural } from "../core/format.js";
import { staleness } from "../core/poll.js";
import { currentRoute, href } from "../core/router.js";
import { badge, failureNotice, notice, prose, toneOf } from "../parts/blocks.js";
import { icon } from "../parts/icons.js";

/** @import { Child } from "../core/dom.js" */
/** @import { Poll } from "../core/poll.js" */
/** @import { Icon } from "../parts/icons.js" */
/** @import { Session } from "../../../types/api-core.js" */

/** @type {{name: string, title: string, icon: Icon}[]} */
export const SECTIONS = [
  { name: "map", title: "Map", icon: "map" },
  { name: "topics", title: "Topics", icon: "topics" },
  { name: "groups", title: "Groups", icon: "groups" },
  { name: "brokers", title: "Brokers", icon: "broker" },
  { name: "links", title: "Links", icon: "links" },
  { name: "backup", title: "Backup", icon: "backup" },
  { name: "transactions", title: "Transactions", icon: "transactions" },
  { name: "access", title: "Access", icon: "access" },
  { name: "charts", title: "Charts", icon: "charts" },
  { name: "events", title: "Events", icon: "events" },
];

const THEME_KEY = "seawall-theme";
/** Figures that are younger than this count as live. */
const LIVE_MS = 6000;

/** @type {Failure | null} */
let logoutFailure = null;

/**
 * @param {Session} session
 * @param {Poll<"status">} status
 * @param {() => void} loggedOut
 * @param {Child} page
 */
export function frame(session, status, loggedOut, page) {
  const section = currentRoute().path[0] ?? "map";
  const stale = staleness();
  return h("div.frame", null,
    h("button.skip", { type: "button", onclick: () => document.querySelector("main")?.focus() }, "Skip to the content"),
    h("div.side", null, h("div", null, brand(),
      h("nav", { "aria-label": "Pages" }, SECTIONS.map(({ name, title, icon: picture }) =>
        h("a", { href: href(name === "map" ? [] : [name]), "aria-current": name === section ? "page" : null }, icon(picture), title))))),
    h("header.top", null,
      clusterState(status),
      h("span.muted.minor", { title: status.data && `Cluster ${status.data.cluster_id}` }, session.bootstrap[0]),
      stale && h("span.faint", null, stale.problem === null && stale.ageMs < LIVE_MS ? "Live" : `As of ${age(stale.ageMs)} ago`),
      account(session, loggedOut)),
    h("main", { tabindex: -1, class: status.data?.state === "down" || status.failure?.isPassing ? "old" : null }, failureNotice(logoutFailure), staleNotice(status, stale), page));
}

export function brand() {
  return h("div.brand", null, h("img", { src: "icon.svg", alt: "", width: 24, height: 24 }), "Seawall");
}

/** @param {number} ms */
function age(ms) {
  return duration(Math.max(1, Math.round(ms / 1000)) * 1000);
}

/** @param {Poll<"status">} status */
function clusterState({ data, failure }) {
  // The last known state must not stay green while nobody can confirm it.
  const state = failure?.kind === "unreachable" ? "down" : failure?.isPassing ? "unknown" : data?.state;
  const problems = data && (state === "weak" || state === "broken") && data.problems > 0 ? `, ${plural(data.problems, "problem")}` : "";
  return h("span.state", { role: "status", "aria-label": "Cluster state" }, state && h("a", { href: "#/", class: toneOf(state) }, icon(toneOf(state)), capital(state) + problems));
}

/**
 * @param {Poll<"status">} status
 * @param {ReturnType<typeof staleness>} stale
 */
function staleNotice(status, stale) {
  const isDown = status.data?.state === "down" && status.failure === null;
  if (!stale || (!isDown && stale.problem === null)) return null;
  // The age is outside the alert, or a screen reader would say it every second.
  return h("section.stale", { "aria-label": "Age of the figures" },
    notice(isDown || status.failure ? "bad" : "warn",
      h("b", { role: "alert" }, isDown ? "The cluster is down." : "Some figures are out of date or missing."),
      ` What you see is up to ${age(stale.ageMs)} old.`,
      stale.problem && h("p.muted", null, prose(stale.problem))));
}

/**
 * @param {Session} session
 * @param {() => void} loggedOut
 */
function account(session, loggedOut) {
  const logOut = async () => {
    logoutFailure = await post("logout", {}).then(() => null, Failure.from);
    loggedOut();
    redraw();
  };
  return h("div.account", null,
    session.read_only && badge("neutral", "read-only"),
    session.user !== null && [h("span.name", null, session.user), h("button.quiet", { key: "out", type: "button", onclick: logOut }, "Log out")],
    session.user === null && session.login === "optional" && h("a", { href: href(["login"]) }, "Log in"),
    h("button.quiet", { type: "button", "aria-label": "Dark theme", title: "Dark theme", "aria-pressed": isDark(), onclick: switchTheme }, icon("theme")));
}

function systemIsDark() {
  return matchMedia("(prefers-color-scheme: dark)").matches;
}

function isDark() {
  const { theme } = document.documentElement.dataset;
  return theme ? theme === "dark" : systemIsDark();
}

/** Switching back to the system's theme makes the console follow the system again. */
function switchTheme() {
  const theme = isDark() !== systemIsDark() ? "" : isDark() ? "light" : "dark";
  document.documentElement.dataset.theme = theme;
  try {
    localStorage.setItem(THEME_KEY, theme);
  } catch {
    // The browser forbids storage, so the choice lasts as long as this tab.
  }
}

export function restoreTheme() {
  try {
    document.documentElement.dataset.theme = localStorage.getItem(THEME_KEY) ?? "";
  } catch {
    // The browser forbids storage, so there is no choice to restore.
  }
}
