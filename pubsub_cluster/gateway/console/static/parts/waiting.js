// A queue's waiting notifications and open alarms. They are read on request, because selecting an owner reads all.

import { get, latestOnly } from "../api.js";
import { ageOf, element, emptyState, fill, form, slot } from "../dom.js";
import { NONE, indented, integer } from "../format.js";
import { shownName, typedName } from "../names.js";
import { Table } from "./table.js";

/** The first columns of a table of notifications, and the one with the event. */
export const NOTIFICATION_COLUMNS = [
  ["Sequence", (one) => one.sequence, "optional"],
  ["Owner", (one) => element("span.clamp", shownName(one.owner)), "remark"],
  ["Matched", (one) => ageOf(one.matched_at), "nowrap optional"],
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

export const WAITING = {
  kind: "waiting",
  title: "Waiting notifications",
  columns: [...NOTIFICATION_COLUMNS, EVENT_COLUMN],
  buttons: ["Show the oldest", "Later ones"],
  empty: "No notification is waiting.",
  start: 0,
};
export const ALARMS = {
  kind: "active",
  title: "Open alarms",
  columns: [
    ["Key", (one) => element("code.clamp", one.key ?? NONE), "remark"],
    ["Subscription", (one) => element("span.clamp", shownName(one.id)), "remark"],
    ["Owner", (one) => element("span.clamp", shownName(one.owner)), "remark"],
    ["Began", (one) => (one.since === null ? NONE : ageOf(one.since)), "nowrap"],
  ],
  buttons: ["Show", "More"],
  empty: "No alarm is open.",
  start: "",
};

export function queueListing({ kind, title, columns, buttons, empty, start }, name, signal) {
  const owner = element("input.grow", { type: "search", ariaLabel: "Owner", placeholder: "All owners" });
  const [problems, table] = [slot(), new Table(columns)];
  const later = element("button", { type: "button", hidden: true }, buttons[1]);
  const load = latestOnly(signal, problems, async (latest, after = start) => {
    const asked = { name, owner: typedName(owner.value), after };
    const { items, next } = await get(`console/${kind}`, asked, latest);
    if (!items.length && next !== null) return load(next);
    table.show(items, emptyState("", empty));
    Object.assign(later, { hidden: next === null, onclick: () => load(next) });
    fill(problems);
  });
  const body = element(
    "div.stack",
    form("form.row", load, owner, element("button", buttons[0]), later),
    problems,
    element("div.short", table.node),
  );
  const node = element("details.waiting", element("summary", title));
  node.addEventListener("toggle", () => {
    if (!node.open) return;
    node.append(body);
    load();
  });
  return node;
}
