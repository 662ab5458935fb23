// Searches subscriptions a page at a time, and opens the editor.

import { get, latestOnly, pause } from "../api.js";
import {
  ageOf,
  announce,
  badge,
  button,
  element,
  emptyState,
  fill,
  form,
  heading,
  select,
  slot,
} from "../dom.js";
import { NONE, counted, integer } from "../format.js";
import { shownName, typedName } from "../names.js";
import { editor, stateBadge } from "../parts/editor.js";
import { expressionSummary } from "../parts/search.js";
import { Table } from "../parts/table.js";
import { mayDiscardEdits } from "../unsaved.js";

const TYPING_PAUSE_MS = 300;

const addressOf = (id) => (id === null ? "#subscriptions" : `#subscriptions?${new URLSearchParams({ id })}`);

export const subscriptionLink = (id, text = shownName(id)) => element("a", { href: addressOf(id) }, text);

export function subscriptions({ identity, params, signal }) {
  const [problems, outcome, panel] = [slot(), slot(), element("div.slot.narrow.sticky")];
  const query = element("input.grow", {
    type: "search",
    ariaLabel: "Search",
    placeholder: "Search ids, owners and expressions",
    value: params.get("id") ?? "",
  });
  const owner = element("input", { type: "search", ariaLabel: "Filter by owner", placeholder: "Owner" });
  const order = select({ ariaLabel: "Order" }, { search: "Oldest first", "most-matched": "Most matched" });
  const progress = element("small.grow", { role: "status" });
  const more = button("Show more", () => load({ continues: true }));
  const table = new Table([
    ["Id", (one) => button(shownName(one.id), () => open(one.id), "button.link")],
    ["Owner", (one) => shownName(one.owner), "optional"],
    ["State", stateBadge],
    [
      "Expression",
      (one) => [
        expressionSummary(one),
        one.clear_when && element("code.clamp", badge("neutral", "clear when"), " ", one.clear_when),
        one.queue && element("code.clamp", badge("neutral", "queue"), " ", one.queue.join(", ")),
      ],
      "wide",
    ],
    ["Matches", (one) => integer(one.matches), "number optional"],
    ["Last match", (one) => (one.last_match ? ageOf(one.last_match) : NONE), "number optional"],
  ]);
  let found;

  const load = latestOnly(signal, problems, async (latest, { continues = false, delayMs = 0 } = {}) => {
    const before = continues ? found : { items: [], next: 0, scanned: 0 };
    more.hidden = !continues;
    fill(progress, "Searching…", continues && ` ${integer(before.scanned)} so far`);
    await pause(delayMs);
    const page = await get(
      `console/${order.value}`,
      { query: query.value, owner: typedName(owner.value), after: before.next },
      latest,
    ).finally(() => latest.aborted || fill(progress));
    found = {
      items: [...before.items, ...page.items],
      next: page.next,
      scanned: before.scanned + page.scanned,
    };
    table.show(found.items, nothingFound());
    more.hidden = found.next === null;
    fill(more, query.value ? "Search further" : "Show more");
    const extent = `${found.next === null ? "all" : "the first"} ${counted(found.scanned, "subscription")}`;
    fill(progress, `${integer(found.items.length)} shown`, query.value && ` · searched ${extent}`);
    fill(problems);
    if (found.next !== null && !page.items.length) load({ continues: true });
  });

  function nothingFound() {
    if (order.value === "most-matched")
      return emptyState("No matches yet", "Counts start when the cluster starts.");
    if (found.next !== null)
      return emptyState("Nothing found so far", "More subscriptions remain to be searched.");
    if (query.value) return emptyState("Nothing found", "No subscription contains all of these words.");
    if (owner.value) return emptyState("Nothing found", "No subscription has exactly this owner.");
    return emptyState("No subscriptions yet", "Create one here, or load a file with “pubsub-cluster load”.");
  }

  const open = (id) => mayDiscardEdits() && showEditor(id);
  const showEditor = latestOnly(signal, outcome, async (latest, id) => {
    const opener = document.activeElement;
    const stored = id === null ? null : await get("console/draft", { id }, latest);
    const onClose = (notices) => {
      fill(panel);
      history.replaceState(null, "", addressOf(null));
      (notices || !opener.isConnected ? query : opener).focus();
      if (!notices) return;
      announce(outcome, notices);
      load();
    };
    fill(outcome);
    fill(panel, editor({ stored, identity, signal: latest, onClose }));
    history.replaceState(null, "", addressOf(id));
    panel.scrollTop = 0;
    panel.querySelector("h2").scrollIntoView({ block: "nearest" });
    panel.querySelector(stored ? "textarea" : "input").focus();
  });

  // The ranking by matches cannot be searched, so each control resets the other.
  for (const input of [query, owner])
    input.addEventListener("input", () => {
      order.value = "search";
      load({ delayMs: TYPING_PAUSE_MS });
    });
  order.addEventListener("change", () => {
    query.value = owner.value = "";
    load();
  });
  load();
  if (params.has("id")) open(params.get("id"));

  const list = element(
    "section.card",
    form("form.row", load, query, owner, order, element("button", "Refresh")),
    problems,
    table.node,
    element("div.row", progress, more),
  );
  return [
    heading(
      "Subscriptions",
      identity.roles.includes("subscriber") && button("New subscription", () => open(null), "button.primary"),
    ),
    outcome,
    element("div.columns.start", list, panel),
  ];
}
