// Starts the console: finds out who is there, and runs the page that the address names.
// A page is a function that starts its polls and returns its view. Its signal ends the polls when the user leaves it.

import { loginNeeded } from "./core/api.js";
import { h, mount, redraw } from "./core/dom.js";
import { Poll } from "./core/poll.js";
import { currentRoute } from "./core/router.js";
import { actionLayer, closeAction, offerActions } from "./parts/actions.js";
import { heading, loaded } from "./parts/blocks.js";
import { accessPage } from "./views/access.js";
import { backupPage } from "./views/backup.js";
import { brokerPage, brokersPage } from "./views/brokers.js";
import { chartsPage } from "./views/charts.js";
import { eventsPage } from "./views/events.js";
import { frame, restoreTheme, SECTIONS } from "./views/frame.js";
import { groupPage, groupsPage } from "./views/groups.js";
import { linkPage, linksPage } from "./views/links.js";
import { doorway, loginPage, waitingView } from "./views/login.js";
import { mapPage } from "./views/map.js";
import { topicPage } from "./views/topic.js";
import { topicsPage } from "./views/topics.js";
import { transactionPage, transactionsPage } from "./views/transactions.js";

/** @import { Child } from "./core/dom.js" */
/** @import { Session } from "../../types/api-core.js" */

const SESSION_EVERY_MS = 5000;

const session = new Poll("session", new AbortController().signal, { everyMs: SESSION_EVERY_MS });

/** What runs for one user. Nothing of it outlasts a login or a logout. */
class Visit {
  #ending = new AbortController();
  #leaving = new AbortController();
  #status = new Poll("status", this.#ending.signal);
  #actions = new Poll("actions", this.#ending.signal, { everyMs: null });
  #pagesOpened = 0;
  /** @type {() => Child} */
  #page = () => null;

  /** @param {string | null} user */
  constructor(user) {
    this.user = user;
    this.open();
  }

  /** Opens the page that the address names. */
  open() {
    const { path, query } = currentRoute();
    this.#leaving.abort();
    this.#leaving = new AbortController();
    this.#page = startPage(path, query, this.#leaving.signal);
    this.#pagesOpened += 1;
    closeAction();
    document.title = [path[1], SECTIONS.find(({ name }) => name === (path[0] ?? "map"))?.title, "Seawall"].filter(Boolean).join(" · ");
  }

  end() {
    this.#leaving.abort();
    this.#ending.abort();
  }

  /** @param {Session} current */
  view(current) {
    offerActions(this.#actions.data?.actions ?? []);
    return [frame(current, this.#status, () => session.refresh(), h("div.page", { key: this.#pagesOpened }, this.#page())), actionLayer()];
  }
}

/**
 * @param {string[]} path
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @returns {() => Child}
 */
function startPage([section = "map", name, tab], query, signal) {
  switch (section) {
    case "map":
    case "login":
      return mapPage(query, signal);
    case "topics":
      return name ? topicPage(name, tab, query, signal) : topicsPage(signal);
    case "groups":
      return name === undefined ? groupsPage(signal) : groupPage(name, signal);
    case "brokers":
      return name ? brokerPage(name, signal) : brokersPage(signal);
    case "links":
      return name ? linkPage(name, signal) : linksPage(signal);
    case "backup":
      return backupPage(signal);
    case "transactions":
      return name ? transactionPage(name, signal) : transactionsPage(signal);
    case "access":
      return accessPage(signal);
    case "charts":
      return chartsPage(signal);
    case "events":
      return eventsPage(signal);
    default:
      return () => [heading("No such page"), h("p", null, "The console has no page at this address. ", h("a", { href: "#/" }, "Go to the map."))];
  }
}

/** @type {Visit | null} */
let visit = null;
const login = loginPage((answer) => {
  session.data = answer;
  session.refresh();
  if (currentRoute().path[0] === "login") location.replace("#/");
});

function view() {
  const current = session.data;
  const wantsLogin = current?.user === null && (current.login === "required" || (current.login === "optional" && currentRoute().path[0] === "login"));
  const isOutside = current === null || wantsLogin || (current.login === "unknown" && current.user === null);
  if (visit && (isOutside || visit.user !== current.user)) {
    visit.end();
    visit = null;
  }
  if (current === null) return doorway(loaded(session, () => null));
  if (isOutside) return doorway(wantsLogin ? login(current) : waitingView(current));
  visit ??= new Visit(current.user);
  return visit.view(current);
}

restoreTheme();
mount(/** @type {Element} */ (document.getElementById("app")), view);
loginNeeded.addEventListener("needed", () => session.refresh());
addEventListener("hashchange", () => {
  visit?.open();
  redraw();
  scrollTo(0, 0);
  document.querySelector("main")?.focus({ preventScroll: true });
});
// Ages count on while no answer comes.
setInterval(() => document.hidden || redraw(), 1000);
