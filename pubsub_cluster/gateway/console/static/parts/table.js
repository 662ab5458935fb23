// A table that keeps its scroll position when its rows change.

import { element, emptyState, fill, slot } from "../dom.js";

export class Table {
  #columns;
  #body = element("tbody");
  #placeholder = fill(slot(), emptyState("", "Loading…"));
  #scroller;

  /** Each column is [title, function from an item to its cell's content, optional class]. */
  constructor(columns) {
    this.#columns = columns;
    const titles = columns.map(([title, , className = ""]) =>
      element("th", { scope: "col", className }, title),
    );
    const table = element("table", element("thead", element("tr", titles)), this.#body);
    this.#scroller = element("div.scroll", { hidden: true }, table);
    this.node = element("div", this.#scroller, this.#placeholder);
  }

  show(items, whenEmpty) {
    const cells = (item) =>
      this.#columns.map(([, content, className = ""]) => element("td", { className }, content(item)));
    fill(
      this.#body,
      items.map((item) => element("tr", cells(item))),
    );
    fill(this.#placeholder, items.length === 0 && whenEmpty);
    this.#scroller.hidden = items.length === 0;
  }

  /** Like `show`, for rows that change by themselves: keeps the focused button, and lets a click finish. */
  refresh(items, whenEmpty) {
    if (this.#body.matches(":active")) return;
    const focused = this.#body.querySelector("button:focus")?.textContent;
    this.show(items, whenEmpty);
    const buttons = [...this.#body.querySelectorAll("button")];
    buttons.find((one) => one.textContent === focused)?.focus({ preventScroll: true });
  }
}
