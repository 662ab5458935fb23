// Draws the areas of a rule, and keeps their positions out of the editor's text.

import { element } from "../dom.js";

const WRITTEN = /(\bINSIDE\s*)('\s*\{(?:[^'\\]|\\.|'')*')/gi;
const NAMED = /(\bINSIDE\s*)‹area (\d+)›/gi;

function svg(tag, attributes, children = []) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

/** Each outline is a list of paths in a square of 100. */
export function drawings(outlines, selector = "span.outlines") {
  if (!outlines?.length) return null;
  const frame = { viewBox: "-3 -3 106 106", role: "img", "aria-label": "Outline of an area" };
  const path = (d) => svg("path", { d });
  const drawing = (paths) => svg("svg", frame, paths.map(path));
  return element(selector, outlines.map(drawing));
}

/** `fold` replaces each area of a text with a name, and `unfold` undoes that. */
export function areaNames() {
  const areas = [];
  return {
    fold: (text) => text.replace(WRITTEN, (_, keyword, area) => `${keyword}‹area ${areas.push(area)}›`),
    unfold: (text) => text.replace(NAMED, (all, keyword, n) => (areas[n - 1] ? keyword + areas[n - 1] : all)),
  };
}
