// A queue's oldest waiting notifications. They are read on request, because selecting an owner reads the backlog.

import { get, latestOnly } from "../api.js";
import { element, emptyState, fill, form, slot } from "../dom.js";
import { ago, indented, integer } from "../format.js";
import { Table } from "./table.js";

/** The first columns of a table of notifications, and the one with the event. */
export const NOTIFICATION_COLUMNS = [
  ["Sequence", (one) => one.sequence, "optional"],
  ["Owner", (one) => element("span.clamp", one.owner), "remark"],
  ["Matched", (one) => ago(one.matched_at), "nowrap optional"],
  ["Attempts", (one) => integer(one.attempt), "number optional"],
];
export const EVENT_COLUMN = [
  "Event",
  (one) =>
    element(
      "details.event",
      element("summary", element("code", one.state ? `${one.state}: ${one.event}` : one.event)),
      element("pre", one.event.endsWith("…") ? one.event : indented(one.event)),
    ),
  "excerpt",
];

export function waitingNotifications(name, signal) {
  const owner = element("input.grow", { type: "search", ariaLabel: "Owner", placeholder: "All owners" });
  const [problems, table] = [slot(), new Table([...NOTIFICATION_COLUMNS, EVENT_COLUMN])];
  const later = element("button", { type: "button", hidden: true }, "Later ones");
  const load = latestOnly(signal, problems, async (latest, after = 0) => {
    const { items, next } = await get("console/waiting", { name, owner: owner.value, after }, latest);
    table.show(items, emptyState("", "No notification is waiting."));
    Object.assign(later, { hidden: next === null, onclick: () => load(next) });
    fill(problems);
  });
  const body = element(
    "div.stack",
    form("form.row", load, owner, element("button", "Show the oldest"), later),
    problems,
    element("div.short", table.node),
  );
  const node = element("details.waiting", element("summary", "Waiting notifications"));
  node.addEventListener("toggle", () => {
    if (!node.open) return;
    node.append(body);
    load();
  });
  return node;
}
