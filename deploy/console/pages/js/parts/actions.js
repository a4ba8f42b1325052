// The one way in which these pages change anything: a form, then the server's plan with the same command, then the change.
// The server describes the forms. A read-only console describes none, so no button is drawn.

import { Failure, post } from "../core/api.js";
import { h, redraw } from "../core/dom.js";
import { plural } from "../core/format.js";
import { refreshAll } from "../core/poll.js";
import { command, failureNotice, notice } from "./blocks.js";
import { form, input, select, textArea } from "./forms.js";
import { visible } from "./payload.js";

/** @import { Action, ActionId, Field, Plan } from "../../../types/api-records.js" */

/**
 * @typedef {object} Options
 * @property {Record<string, string>} [fixed] Fields that the page has settled. They are not shown.
 * @property {Record<string, string>} [initial] Values that the form begins with.
 * @property {string} [text] For the button, instead of the action's title.
 * @property {string} [of] What a button in a row is about, for screen readers.
 * @property {"primary" | "danger"} [look]
 * @property {() => void} [done]
 */

const OUTCOME_SHOWN_MS = 10_000;

/** @type {Action[]} */
let offered = [];
/** @type {ActionDialog | null} */
let open = null;
/** @type {{tone: "good" | "bad", message: string, at: number} | null} */
let outcome = null;

/** @param {Action[]} actions */
export function offerActions(actions) {
  offered = actions;
}

/**
 * @param {ActionId} id
 * @param {Options} [options]
 */
export function actionButton(id, options = {}) {
  const action = offered.find((candidate) => candidate.id === id);
  if (!action) return null;
  const text = options.text ?? action.title;
  const onclick = () => (open = new ActionDialog(action, options));
  return h("button", { key: id, type: "button", class: options.look, "aria-label": options.of ? `${text} ${options.of}` : null, onclick }, text);
}

export function closeAction() {
  open = null;
}

/** The open dialog, and what the last action has done. */
export function actionLayer() {
  const recent = outcome !== null && Date.now() - outcome.at < OUTCOME_SHOWN_MS && outcome;
  return [open?.view(), h("div.outcome", { role: "status" }, recent && notice(recent.tone, visible(recent.message)))];
}

class ActionDialog {
  #action;
  #options;
  #fields;
  /** @type {Record<string, string>} */
  #values;
  /** The plan, and the input that it is for. That input is what gets applied. @type {{plan: Plan, input: Record<string, string>} | null} */
  #planned = null;
  #typed = { name: "" };
  /** @type {"plan" | "apply" | null} */
  #waitsFor = null;
  /** @type {Failure | null} */
  #failure = null;
  /** @type {HTMLDialogElement | null} */
  #element = null;

  /**
   * @param {Action} action
   * @param {Options} options
   */
  constructor(action, options) {
    this.#action = action;
    this.#options = options;
    this.#fields = action.fields.filter(({ name }) => options.fixed?.[name] === undefined);
    this.#values = { ...Object.fromEntries(action.fields.map(({ name, choices }) => [name, choices[0] ?? ""])), ...options.initial, ...options.fixed };
    if (this.#fields.length === 0) void this.#submit();
  }

  view() {
    const plan = this.#planned?.plan;
    const isApplying = this.#waitsFor === "apply";
    const created = (/** @type {HTMLDialogElement} */ element) => (this.#element = element).showModal();
    // Closing the dialog would not stop the change, but would hide its result.
    const oncancel = (/** @type {Event} */ event) => isApplying && event.preventDefault();
    const back = () => ([this.#planned, this.#failure] = [null, null]);
    return h("dialog", { "aria-labelledby": "action-title", created, oncancel, onclose: () => open === this && closeAction() },
      h("h2", { id: "action-title" }, this.#action.title),
      form({ key: plan ? "plan" : "form", "aria-busy": this.#waitsFor !== null, created: focusFirst }, () => this.#submit(),
        h("div.body.stack", null, plan ? this.#planView(plan) : this.#formView(), failureNotice(this.#failure)),
        h("footer", null,
          h("button", { type: "button", disabled: isApplying, onclick: () => this.#element?.close() }, "Cancel"),
          plan && this.#fields.length > 0 && h("button", { key: "back", type: "button", disabled: isApplying, onclick: back }, "Back"),
          h("button.primary", { type: "submit", class: plan && plan.confirm !== null ? "bad" : null, "aria-disabled": this.#waitsFor !== null, disabled: !this.#isConfirmed() },
            plan ? this.#action.title : "Show plan"))));
  }

  #isConfirmed() {
    const name = this.#planned?.plan.confirm ?? null;
    return name === null || typeable(name) === this.#typed.name;
  }

  #formView() {
    if (this.#fields.length === 0) return this.#waitsFor && h("p.muted", null, "Working out the plan…");
    return h("div.fields", null, this.#fields.map((field) => this.#control(field)));
  }

  /** @param {Field} field */
  #control({ name, label, kind, choices, required, help }) {
    const values = this.#values;
    const props = { scope: "action", required, hint: help || null, "aria-invalid": this.#failure?.field === name };
    switch (kind) {
      case "lines":
        return textArea(label, values, name, props);
      case "choice":
        return select(label, values, name, choices.map((choice) => [choice, choice || "default"]), { ...props, required: false });
      case "flag": {
        const onchange = (/** @type {{target: HTMLInputElement}} */ event) => (values[name] = event.target.checked ? "true" : "");
        return h("div.wide", { key: name },
          h("label.check", null, h("input", { type: "checkbox", checked: values[name] === "true", onchange }), label), " ", h("small", null, help));
      }
      case "password":
        return input(label, values, name, { ...props, type: "password", autocomplete: "new-password" });
      default:
        return input(label, values, name, props);
    }
  }

  /** @param {Plan} plan */
  #planView({ summary, table, warnings, command: line, confirm }) {
    return [
      h("p.lines", null, visible(summary)),
      table && h("div.table", { tabindex: 0 },
        h("table", { "aria-label": "Plan" },
          h("thead", null, h("tr", null, table.columns.map((title) => h("th", { scope: "col" }, title)))),
          h("tbody", null, table.rows.map((row) => h("tr", null, row.map((cell) => h("td", null, cell)))))),
        table.omitted_rows > 0 && h("p.padded.muted", null, `And ${plural(table.omitted_rows, "more row")}.`)),
      warnings.map((warning) => notice("warn", h("span.lines", null, visible(warning)))),
      h("div.field", null, h("small", null, "This command does the same:"), command(line)),
      confirm !== null && input("Type the name to confirm", this.#typed, "name", { scope: "action", hint: `The name is ${typeable(confirm)}` }),
    ];
  }

  async #submit() {
    if (this.#waitsFor !== null || !this.#isConfirmed()) return;
    const planned = this.#planned;
    const action = this.#action.id;
    [this.#waitsFor, this.#failure] = [planned ? "apply" : "plan", null];
    try {
      if (planned) {
        const { confirm, user, subject } = planned.plan;
        const { message } = await post("actions/apply", { action, input: planned.input, confirm: confirm ?? undefined, user, subject });
        outcome = { tone: "good", message, at: Date.now() };
        this.#element?.close();
        if (open === this) this.#options.done?.();
        refreshAll();
      } else {
        const values = { ...this.#values };
        this.#planned = { plan: await post("actions/plan", { action, input: values }), input: values };
        this.#typed.name = "";
      }
    } catch (thrown) {
      const failure = Failure.from(thrown);
      if (planned && failure.field === "confirm") {
        // The action has become destructive since it was planned, so the user has to see the new plan.
        [this.#planned, this.#waitsFor] = [null, null];
        redraw();
        await this.#submit();
        return;
      }
      const isInDoubt = planned && failure.kind === "no-answer";
      this.#failure = isInDoubt ? new Failure(failure.kind, `${failure.message} The change may have been made. Look before you try again.`) : failure;
      // The user has left the page meanwhile, and must still hear of it.
      if (planned && open !== this) outcome = { tone: "bad", message: `${this.#action.title}: ${this.#failure.message}`, at: Date.now() };
    }
    this.#waitsFor = null;
    redraw();
  }
}

/** A name as it can be seen and typed on one line. Line breaks, and blanks that would go unnoticed, are written as escapes. @param {string} name */
function typeable(name) {
  return visible(name).replace(/[^\S ]|^ | $| (?= )/g, (blank) => `\\u${blank.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/**
 * Puts the focus into the first field of a step. A plan without one gets the focus itself, so that a second Enter does not apply it unread.
 * @param {HTMLFormElement} step
 */
function focusFirst(step) {
  step.tabIndex = -1;
  (/** @type {HTMLElement | null} */ (step.querySelector("input, select, textarea")) ?? step).focus();
}
