// What is shown before the console proper: the login form, or the wait for a cluster that has never answered.

import { Failure, post } from "../core/api.js";
import { h, redraw } from "../core/dom.js";
import { failureNotice, notice, prose } from "../parts/blocks.js";
import { form, input, segments } from "../parts/forms.js";
import { brand } from "./frame.js";

/** @import { Child } from "../core/dom.js" */
/** @import { Session } from "../../../types/api-core.js" */

/** @param {Child} content */
export function doorway(content) {
  return h("main.doorway", null, brand(), content);
}

/** @param {Session} session */
export function waitingView({ bootstrap, problem }) {
  return h("section.card.stack", null,
    h("h1", null, "Waiting for the cluster"),
    h("p.muted", null, `The console has had no answer from ${bootstrap.join(", ")} yet. It keeps trying.`),
    problem && h("div", { role: "alert" }, notice("bad", prose(problem))));
}

/** @param {(session: Session) => void} loggedIn */
export function loginPage(loggedIn) {
  const values = { user: "", password: "", token: "" };
  /** @type {"password" | "token"} */
  let method = "password";
  /** @type {Failure | null} */
  let failure = null;
  let isBusy = false;

  async function submit() {
    if (isBusy) return;
    [isBusy, failure] = [true, null];
    try {
      loggedIn(await post("login", method === "token" ? { token: values.token.trim() } : { user: values.user, password: values.password }));
    } catch (thrown) {
      failure = Failure.from(thrown);
    }
    [values.password, values.token, isBusy] = ["", "", false];
    redraw();
  }

  const created = (/** @type {HTMLElement} */ element) => element.focus();
  return (/** @type {Session} */ session) =>
    form({ class: "card stack", "aria-label": "Log in" }, submit,
      h("h1", null, "Log in"),
      h("p.muted", null, `Use your own login for the cluster at ${session.bootstrap[0]}. Its ACLs decide what you can see and do.`),
      session.problem && notice("warn", prose(session.problem)),
      segments("Method", [["password", "With a password"], ["token", "With a token"]], method, (chosen) => (method = chosen)),
      method === "token"
        ? input("Token", values, "token", { type: "password", required: true })
        : [
          input("User", values, "user", { autocomplete: "username", required: true, created }),
          input("Password", values, "password", { type: "password", autocomplete: "current-password", required: true }),
        ],
      failureNotice(failure),
      h("button.primary", { type: "submit", "aria-disabled": isBusy }, "Log in"),
      session.login === "optional" && h("a", { href: "#/" }, "Go on without a login"));
}
