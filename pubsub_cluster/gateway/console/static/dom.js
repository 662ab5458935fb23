// Builds elements. Strings always become text nodes: nothing in the console parses HTML.

import { ago, capitalised } from "./format.js";

/** element("p.muted", { title }, ...children); the properties are optional. */
export function element(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const node = document.createElement(tag);
  node.classList.add(...classes);
  if (children[0]?.constructor === Object) Object.assign(node, children.shift());
  return fill(node, children);
}

/** Replace a node's children. Arrays are flattened; null, undefined and false are skipped. */
export function fill(node, ...children) {
  node.replaceChildren(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return node;
}

/** A container that takes no space while it is empty. */
export const slot = () => element("div.stack.slot");

export const badge = (tone, text) => element(`span.badge.${tone}`, text);

export const notice = (tone, ...children) =>
  element(`div.notice.${tone}`, { role: tone === "bad" ? "alert" : "status" }, children);

export const emptyState = (title, hint) => element("div.empty", element("strong", title), hint);

export const button = (text, onclick, selector = "button") =>
  element(selector, { type: "button", onclick }, text);

export function field(label, control, hint) {
  control.ariaLabel = label;
  return element("label.field", element("span", label), control, hint && element("small", hint));
}

export function select(properties, labelsByValue) {
  return element(
    "select",
    properties,
    Object.entries(labelsByValue).map(([value, label]) => new Option(label, value)),
  );
}

export function heading(title, ...controls) {
  return element("div.row", element("h1.grow", title), controls);
}

export function card(title, note, ...children) {
  return element(
    "section.card",
    { ariaLabel: title },
    element("div.row", element("h2.grow", title), element("small", note)),
    children,
  );
}

export function tile(label, value, note) {
  return element(
    "div.card.tile",
    element("span.muted", label),
    element("strong", value),
    element("small", note),
  );
}

export function bar(share, text, tone = "accent") {
  const filled = element("div.fill");
  filled.style.width = `${100 * Math.min(1, share || 0)}%`;
  return element(`div.bar.${tone}`, element("div.track", filled), text);
}

/** A message from the cluster, with its `quoted` parts as code. */
export const prose = (text = "") =>
  text.split(/`([^`]+)`/).map((part, i) => (i % 2 ? element("code", part) : part));

/** An error of the page's own, with the members that `errorNotice` shows. */
export const problem = (condition, remedy) => Object.assign(new Error(condition), { condition, remedy });

/** Give the `settings` in an error of the cluster the labels that they have in a form. */
export function withLabels(error, labels) {
  for (const member of ["condition", "seen", "remedy"]) {
    if (typeof error[member] !== "string") continue;
    error[member] = error[member].replace(/`([\w.]+)`/g, (quoted, name) =>
      Object.hasOwn(labels, name) ? `“${labels[name]}”` : quoted,
    );
  }
  return error;
}

/** The age of an instant. `updateAges` keeps it current in rows that are not redrawn. */
export function ageOf(microseconds) {
  const node = element("span.age", ago(microseconds));
  node.dataset.at = microseconds;
  return node;
}

export function updateAges() {
  for (const node of document.querySelectorAll(".age")) node.textContent = ago(Number(node.dataset.at));
}

/** Show the outcome of what the user has just done, and scroll to it if it is out of sight. */
export function announce(outcome, ...notices) {
  fill(outcome, notices).scrollIntoView({ block: "nearest" });
}

export function errorNotice(error) {
  const detail = (label, value) =>
    value != null && element("pre", `${label}: ${typeof value === "string" ? value : JSON.stringify(value)}`);
  return notice(
    "bad",
    element("strong", prose(capitalised(error.condition ?? error.message))),
    error.picture && element("pre.picture", error.picture),
    detail("Found", error.seen),
    detail("Allowed", error.limit),
    element("p", prose(error.remedy)),
  );
}

/** A form that calls `onsubmit` instead of navigating. Ctrl+Enter submits it from a text area. */
export function form(selector, onsubmit, ...children) {
  const node = element(selector, children);
  node.addEventListener("submit", (event) => {
    event.preventDefault();
    onsubmit();
  });
  node.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    node.requestSubmit();
  });
  return node;
}

/** Wrap a change so that it cannot run twice at once. Its message or error appears in `outcome`. */
export function action(outcome, change) {
  let isRunning = false;
  return async () => {
    if (isRunning) return;
    isRunning = true;
    try {
      const message = await change();
      if (message) announce(outcome, notice("good", message));
      else fill(outcome);
    } catch (error) {
      announce(outcome, errorNotice(error));
    }
    isRunning = false;
  };
}
