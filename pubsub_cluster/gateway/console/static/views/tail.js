// A live sample of matched and unmatched events.

import { get, poll } from "../api.js";
import { badge, button, card, element, emptyState, fill, heading, select, slot } from "../dom.js";
import { clock, counted } from "../format.js";
import { Table } from "../parts/table.js";
import { subscriptionLink } from "./subscriptions.js";
import { openTrial } from "./try-event.js";

const REFRESH_MS = 1000;
const EVENTS_SHOWN = 40;
const LENGTH_SHOWN = 300;
const IDS_SHOWN = 3;

export function tail({ signal }) {
  const [problems, state] = [slot(), element("span")];
  const kind = select(
    { ariaLabel: "Show", onchange: draw },
    { all: "All events", matched: "Matched", unmatched: "Unmatched" },
  );
  const toggle = button("", () => setPaused(!isPaused));
  const table = new Table([
    ["Time", (one) => clock(one.at / 1e6)],
    [
      "Result",
      (one) =>
        one.match_count
          ? badge("good", counted(one.match_count, "match", "matches"))
          : badge("neutral", "Unmatched"),
    ],
    [
      "Event",
      (one) =>
        element(
          "code.clamp",
          { title: `Published by ${one.publisher}` },
          one.json.slice(0, LENGTH_SHOWN),
          one.json.length > LENGTH_SHOWN && "…",
        ),
      "wide",
    ],
    [
      "Subscriptions",
      (one) =>
        element(
          "div.row",
          one.ids.slice(0, IDS_SHOWN).map((id) => subscriptionLink(id)),
          one.match_count > IDS_SHOWN && "…",
        ),
    ],
    [
      "Reasons",
      (one) => (one.truncated ? element("small", "Too large") : button("Explain", () => openTrial(one.json))),
      "number",
    ],
  ]);
  const events = { all: [], matched: [], unmatched: [] }; // newest first
  let isPaused;

  function setPaused(value) {
    isPaused = value;
    fill(toggle, isPaused ? "Resume" : "Pause");
    fill(state, isPaused ? badge("warning", "Paused") : badge("good", "Live"));
  }

  function draw() {
    table.show(
      events[kind.value],
      emptyState("Waiting for events", "Events appear here as they are published."),
    );
  }

  setPaused(false);
  table.node.addEventListener("focusin", () => setPaused(true)); // new rows would take the focus away
  poll(signal, REFRESH_MS, problems, async () => {
    if (isPaused) return;
    const fresh = (await get("console/tail", { after: events.all[0]?.at ?? 0 }, signal)).events;
    if (isPaused) return;
    for (const event of fresh) {
      for (const list of [events.all, event.match_count ? events.matched : events.unmatched]) {
        list.unshift(event);
        list.splice(EVENTS_SHOWN);
      }
    }
    // Keep rows still while the user points at one of their controls.
    if (!table.node.querySelector("a:hover, button:hover") && (fresh.length || !events.all.length)) draw();
  });

  const note = "A sample of up to five matched and five unmatched events per second";
  return [heading("Live tail", state, kind, toggle), problems, card("Latest events", note, table.node)];
}
