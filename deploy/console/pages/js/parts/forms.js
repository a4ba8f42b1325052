// Labelled controls that keep their value in a field of an object.

import { h } from "../core/dom.js";

/** @import { Child, Props } from "../core/dom.js" */

/**
 * The hint is outside the label, so that it is not part of the control's name.
 * @param {string} label
 * @param {string} tag
 * @param {Props} props `hint` is shown below the control, `scope` tells it from another with the same label, and the others go to the control.
 * @param {Child} [children]
 */
function field(label, tag, { hint, scope = "field", wide, ...props }, children) {
  const id = `${String(scope)}-${label.toLowerCase().replace(/[^a-z0-9]+/g, "-")}`;
  return h("div.field", { key: label, class: wide ? "wide" : null },
    h("label", { for: id }, label),
    h(tag, { id, "aria-describedby": hint ? `${id}-hint` : null, ...props }, children),
    typeof hint === "string" && h("small", { id: `${id}-hint` }, hint));
}

/**
 * @template {string} Name
 * @param {Record<Name, string>} values
 * @param {Name} name
 * @returns {Props}
 */
function bind(values, name) {
  return { value: values[name], oninput: (/** @type {{target: HTMLInputElement}} */ event) => (values[name] = event.target.value) };
}

/**
 * @template {string} Name
 * @param {string} label
 * @param {Record<NoInfer<Name>, string>} values
 * @param {Name} name
 * @param {Props} [props]
 */
export function input(label, values, name, props = {}) {
  return field(label, "input", { type: "text", autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...bind(values, name), ...props });
}

/**
 * @template {string} Name
 * @param {string} label
 * @param {Record<NoInfer<Name>, string>} values
 * @param {Name} name
 * @param {Props} [props]
 */
export function textArea(label, values, name, props = {}) {
  return field(label, "textarea", { rows: 3, spellcheck: "false", wide: true, ...bind(values, name), ...props });
}

/**
 * @template {string} Name
 * @param {string} label
 * @param {Record<NoInfer<Name>, string>} values
 * @param {Name} name
 * @param {[string, string][]} options Each is a value and its text.
 * @param {Props} [props]
 */
export function select(label, values, name, options, props = {}) {
  return field(label, "select", { ...bind(values, name), ...props }, options.map(([value, text]) => h("option", { key: value, value }, text)));
}

/**
 * @template {string} Name
 * @param {string} label
 * @param {Record<NoInfer<Name>, boolean>} values
 * @param {Name} name
 */
export function checkbox(label, values, name) {
  const onchange = (/** @type {{target: HTMLInputElement}} */ event) => (values[name] = event.target.checked);
  return h("label.check", { key: label }, h("input", { type: "checkbox", checked: values[name], onchange }), label);
}

/**
 * A row of buttons of which one is pressed.
 * @template {string} Value
 * @param {string} label
 * @param {[Value, string][]} options
 * @param {Value} current
 * @param {(value: Value) => unknown} choose
 */
export function segments(label, options, current, choose) {
  return h("div.segments", { role: "group", "aria-label": label },
    options.map(([value, text]) => h("button", { type: "button", "aria-pressed": value === current, onclick: () => choose(value) }, text)));
}

/**
 * A form that the browser checks but never sends.
 * @param {Props} props
 * @param {() => unknown} submit
 * @param {...Child} children
 */
export function form(props, submit, ...children) {
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    submit();
  };
  return h("form", { ...props, onsubmit }, children);
}
