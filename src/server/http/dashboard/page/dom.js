// Helpers for changing the document, used by all views. Texts from the cluster are always inserted
// as text, never as HTML.

import { sentence } from "./format.js";

export const byId = (id) => document.getElementById(id);

const SVG = "http://www.w3.org/2000/svg";
/** The command line prints and accepts the same number of characters. */
const SHORT_ID_CHARS = 12;

/**
 * Creates an HTML element. Functions in `props` become event listeners, and other values become
 * attributes.
 */
export function h(tag, props = {}, ...children) {
  return populate(document.createElement(tag), props, children);
}

/** Like `h`, but creates an SVG element. */
export function svg(tag, props = {}, ...children) {
  return populate(document.createElementNS(SVG, tag), props, children);
}

function populate(element, props, children) {
  for (const [name, value] of Object.entries(props)) {
    if (value === null || value === undefined || value === false) continue;
    if (typeof value === "function") element.addEventListener(name, value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.filter((child) => child !== null && child !== undefined));
  return element;
}

/**
 * Sets an element's text, but only if it differs: each change would alert screen readers and
 * observers.
 */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

export function setClass(element, name) {
  if (element.getAttribute("class") !== name) element.setAttribute("class", name);
}

export function setAttr(element, name, value) {
  if (value === null) element.removeAttribute(name);
  else if (element.getAttribute(name) !== String(value)) element.setAttribute(name, value);
}

/** Returns the colour of a CSS property such as `--accent` as `rgb()`, for use in a canvas. */
export function cssColor(name, alpha = 1) {
  // A canvas does not support `var()` or `light-dark()`, so let an element resolve them.
  const probe = h("i", { hidden: true });
  probe.style.color = `var(${name})`;
  document.body.append(probe);
  const { color } = getComputedStyle(probe);
  probe.remove();
  return alpha === 1 ? color : color.replace(/^rgb\((.*)\)$/, `rgba($1, ${alpha})`);
}

export const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

/**
 * Returns a description list of `[name, value]` pairs, without those whose value is missing. A
 * value may be an element.
 */
export function facts(pairs) {
  const present = pairs.filter(([, value]) => value !== null && value !== undefined);
  return h("dl", {}, ...present.flatMap(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]));
}

/** Returns the parts of a node's text. What stands between backticks becomes a `code` element. */
export const prose = (text) => text.split(/`([^`]*)`/).map((part, index) => (index % 2 ? h("code", {}, part) : part));

/** Returns a coloured paragraph. `tone` is "good", "warn", "bad" or "". */
export const note = (tone, ...content) => h("p", { class: `message ${tone}`, role: tone === "bad" ? "alert" : null }, ...content);

/**
 * Returns a paragraph that says which `action` has failed, and why. The error's message has the
 * advice.
 */
export function errorNote(action, error) {
  const where = error.node ? `${error.node} reports: ` : "";
  return note("bad", h("strong", {}, `Could not ${action}. `), where, ...prose(sentence(error.message)));
}

/**
 * Shows the end of a record id. Its start is a time, which many records share. The tooltip shows
 * the full id.
 */
export const shortId = (id) => h("code", { title: id }, id.length > SHORT_ID_CHARS ? `…${id.slice(-SHORT_ID_CHARS)}` : id);

/**
 * Shows a full id, or a digest that is shortened to `shown` characters. The tooltip shows the full
 * text.
 */
export function code(text, shown = text.length) {
  return h("code", { title: text }, text.slice(0, shown) + (shown < text.length ? "…" : ""));
}
