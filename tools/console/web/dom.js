// Builds elements. Strings always become text nodes, so no value is ever parsed as markup.

/** @import { ServerMessage, Tone } from "./types.js" */

/** @typedef {Node | string | null | undefined | false} Child */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | boolean>} [attributes] `false` leaves one out
 * @param {Child[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false) element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.filter(isPresent));
  return element;
}

/**
 * @param {Child} child
 * @returns {child is Node | string}
 */
function isPresent(child) {
  return Boolean(child);
}

/**
 * Gives an element new contents, and keeps the nodes that have not changed, so that a refresh does not take away the focus,
 * a selection or a scroll position. Listeners are not carried over: see `onAction`.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  const wanted = children.filter(isPresent).map((child) => (typeof child === "string" ? new Text(child) : child));
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (old instanceof Element && node instanceof Element && isSameKind(old, node)) patch(old, node);
    else if (!old.isEqualNode(node)) old.replaceWith(node);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}

/**
 * A button is never reused for another action, which would move the focus to something the user did not choose.
 * @param {Element} old
 * @param {Element} wanted
 */
function isSameKind(old, wanted) {
  return old.tagName === wanted.tagName && old.getAttribute("data-action") === wanted.getAttribute("data-action");
}

/**
 * @param {Element} old
 * @param {Element} wanted
 */
function patch(old, wanted) {
  for (const name of old.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  render(old, ...wanted.childNodes);
}

/**
 * A button for contents that `render` replaces.
 * @param {string} label
 * @param {object} action is passed to the enclosing `onAction`
 * @param {Record<string, string | boolean>} [attributes]
 */
export function actionButton(label, action, attributes = {}) {
  return h("button", { type: "button", "data-action": JSON.stringify(action), ...attributes }, label);
}

/**
 * @template Action
 * @param {HTMLElement} container
 * @param {(action: Action) => unknown} handle
 */
export function onAction(container, handle) {
  container.addEventListener("click", (event) => {
    const action = event.target instanceof Element && event.target.closest("[data-action]")?.getAttribute("data-action");
    if (action) handle(JSON.parse(action));
  });
}

/**
 * @param {string} label
 * @param {(event: MouseEvent) => unknown} onClick
 * @param {Record<string, string | boolean>} [attributes]
 */
export function button(label, onClick, attributes = {}) {
  const element = h("button", { type: "button", ...attributes }, label);
  element.addEventListener("click", onClick);
  return element;
}

/**
 * @param {HTMLSelectElement} select
 * @param {[value: string, label: string][]} options
 * @param {string} [selected] by default the present value, if it is still offered
 */
export function setOptions(select, options, selected = select.value) {
  render(select, ...options.map(([value, label]) => h("option", { value }, label)));
  const value = options.some((option) => option[0] === selected) ? selected : (options[0]?.[0] ?? "");
  if (select.value !== value) select.value = value;
}

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
export function field(label, control) {
  return h("label", { class: "field" }, h("span", {}, label), control);
}

/**
 * @param {string} title
 * @param {string} note
 * @param {Child[]} children
 */
export function card(title, note, ...children) {
  const heading = h("header", {}, h("h2", {}, title), note && h("p", { class: "muted" }, note));
  return h("section", { class: "card", "aria-label": title }, heading, ...children);
}

/**
 * @param {string} text
 * @param {Tone} tone
 */
export function badge(text, tone) {
  return h("span", { class: `badge ${tone}` }, text);
}

/** @param {string} text */
export function placeholder(text) {
  return h("p", { class: "placeholder" }, text);
}

/**
 * @param {string} label
 * @param {Child} value
 * @param {string} [note]
 */
export function tile(label, value, note = "") {
  return h("div", { class: "tile" }, h("dt", {}, label), h("dd", {}, value), h("dd", { class: "muted" }, note));
}

/**
 * An error or a notice, laid out as psql does.
 * @param {ServerMessage} message
 * @param {Tone} [tone]
 */
export function messageBox({ severity, code, message, detail, hint }, tone = "bad") {
  const label = [severity, code !== "00000" && code].filter(Boolean).join(" ");
  return h(
    "div",
    { class: `message ${tone}`, role: tone === "bad" && "alert" },
    h("p", {}, label && h("strong", {}, `${label}: `), message),
    detail && h("p", {}, `Detail: ${detail}`),
    hint && h("p", {}, `Hint: ${hint}`),
  );
}
