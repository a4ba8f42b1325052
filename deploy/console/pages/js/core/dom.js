// Describes elements as plain values, and changes the document until it matches them.
// Strings only ever become text nodes or attribute values, so nothing that a user has named or written can become markup.
// Nodes that stay are changed in place, which keeps the focus, the selection and scroll positions across a refresh.

/** @typedef {(event: any) => unknown} Handler */
/** @typedef {Record<string, string | number | boolean | null | undefined | Handler>} Props */
/** @typedef {{selector: string, tag: string, props: Props, children: (View | string)[]}} View */
/** @typedef {View | string | number | false | null | undefined | Children} Child */
/** @typedef {{length: number, [index: number]: Child}} Children */

const SVG = "http://www.w3.org/2000/svg";

/** What each element was last made to match. @type {WeakMap<Node, View>} */
const shown = new WeakMap();

/** @type {(() => void) | null} */
let draw = null;
let drawIsDue = false;

/**
 * Describes an element. `selector` is a tag with optional classes, such as `td.number`.
 * Props are attributes, apart from `key` (the identity among siblings), `on…` (listeners), `value` and `checked` (the state of a control),
 * and `created` (called with the element once it is in the document).
 * @param {string} selector
 * @param {Props | null} [props]
 * @param {...Child} children
 * @returns {View}
 */
export function h(selector, props, ...children) {
  const [tag = "div", ...classes] = selector.split(".");
  if (props?.class) classes.push(String(props.class));
  return { selector, tag, props: { ...props, class: classes.join(" ") || null }, children: flatten(children, []) };
}

/**
 * @param {Children} children
 * @param {(View | string)[]} flat
 */
function flatten(children, flat) {
  for (const child of Array.from(children)) {
    if (child === null || child === undefined || child === false) continue;
    if (typeof child !== "object") flat.push(String(child));
    else if ("tag" in child) flat.push(child);
    else flatten(child, flat);
  }
  return flat;
}

/**
 * Shows `view` in `root`, now and after each `redraw`.
 * @param {Element} root
 * @param {() => Child} view
 */
export function mount(root, view) {
  draw = () => {
    /** @type {(() => void)[]} */
    const afterwards = [];
    patchChildren(root, flatten([view()], []), afterwards);
    for (const call of afterwards) call();
  };
  draw();
}

/** Draws again as soon as the running code has ended. Listeners need not call it. */
export function redraw() {
  if (drawIsDue) return;
  drawIsDue = true;
  queueMicrotask(() => {
    drawIsDue = false;
    draw?.();
  });
}

/**
 * Children with the same identity are the same node. It consists of the selector, the key, and the number among siblings that share both.
 * @param {(View | string | undefined)[]} children
 */
function identities(children) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  return children.map((child) => {
    const kind = typeof child === "object" ? `${child.selector} ${String(child.props.key ?? "")}` : "";
    const count = counts.get(kind) ?? 0;
    counts.set(kind, count + 1);
    return `${count} ${kind}`;
  });
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} children
 * @param {(() => void)[]} afterwards
 */
function patchChildren(parent, children, afterwards) {
  const nodes = Array.from(parent.childNodes);
  const old = new Map(identities(nodes.map((node) => shown.get(node))).map((identity, index) => [identity, nodes[index]]));
  const wanted = identities(children);
  const staying = new Set(wanted);
  for (const [identity, node] of old) if (!staying.has(identity)) node?.remove();

  let next = parent.firstChild;
  children.forEach((child, index) => {
    const node = old.get(wanted[index] ?? "") ?? create(parent, child, afterwards);
    if (typeof child !== "string") patch(/** @type {Element} */ (node), child, afterwards);
    else if (node.nodeValue !== child) node.nodeValue = child;
    // Moving a node would take the focus or the selection from it, so the others move around it.
    if (node === next || (node.parentNode === parent && isInUse(node))) next = node.nextSibling;
    else parent.insertBefore(node, next);
  });
}

/** @param {Node} node */
function isInUse(node) {
  return node.contains(document.activeElement) || node.contains(getSelection()?.anchorNode ?? null);
}

/**
 * @param {Element} parent
 * @param {View | string} child
 * @param {(() => void)[]} afterwards
 * @returns {ChildNode}
 */
function create(parent, child, afterwards) {
  if (typeof child === "string") return document.createTextNode(child);
  const element = child.tag === "svg" || parent.namespaceURI === SVG ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
  const { created } = child.props;
  if (typeof created === "function") afterwards.push(() => created(element));
  return element;
}

/**
 * @param {Element} element
 * @param {View} view
 * @param {(() => void)[]} afterwards
 */
function patch(element, view, afterwards) {
  if (shown.get(element) === view) return;
  const before = shown.get(element)?.props ?? {};
  shown.set(element, view);
  const isControl = ["input", "select", "textarea"].includes(view.tag);
  for (const name of Object.keys({ ...before, ...view.props })) {
    const value = view.props[name];
    if (name === "key" || name === "created" || value === before[name] || (isControl && (name === "value" || name === "checked"))) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), dispatch);
    else if (typeof value === "boolean" && name.startsWith("aria-")) element.setAttribute(name, String(value));
    else if (value === null || value === undefined || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  patchChildren(element, view.children, afterwards);
  if (!isControl) return;
  const control = /** @type {HTMLInputElement} */ (element);
  const { value, checked } = view.props;
  if (typeof value === "string" && value !== before.value && control.value !== value) control.value = value;
  if (typeof checked === "boolean" && checked !== before.checked) control.checked = checked;
}

/** The one listener of all elements. It calls the handler of the latest view. @param {Event} event */
function dispatch(event) {
  const handler = shown.get(/** @type {Node} */ (event.currentTarget))?.props[`on${event.type}`];
  if (typeof handler !== "function") return;
  handler(event);
  redraw();
}
