// A live sample of matched and unmatched events. The filter and the columns are kept in the address.

import { get, poll } from "../api.js";
import {
  badge,
  button,
  card,
  element,
  emptyState,
  field,
  fill,
  form,
  heading,
  select,
  slot,
} from "../dom.js";
import { NONE, clock, counted, valuesByName } from "../format.js";
import { Table } from "../parts/table.js";
import { subscriptionLink } from "./subscriptions.js";
import { openTrial } from "./try-event.js";

const REFRESH_MS = 1000;
const EVENTS_SHOWN = 40;
const LENGTH_SHOWN = 300;
const IDS_SHOWN = 3;
const NAMES_OFFERED = 60;
const FILTERS = { text: "Contains", id: "Matched subscription", owner: "Notified owner" };

const shortened = (text) => (text.length > LENGTH_SHOWN ? `${text.slice(0, LENGTH_SHOWN)}…` : text);

function tableOf(names) {
  const whole = (one) =>
    element("code.clamp", { title: `Published by ${one.publisher}` }, shortened(one.json));
  const values = (name) => (one) =>
    element("code.clamp", shortened(one.values.get(name)?.join(", ") ?? NONE));
  return new Table([
    ["Time", (one) => clock(one.at / 1e6)],
    [
      "Result",
      (one) =>
        one.match_count
          ? badge("good", counted(one.match_count, "match", "matches"))
          : badge("neutral", "Unmatched"),
    ],
    ...(names.length ? names.map((name) => [name, values(name)]) : [["Event", whole, "wide"]]),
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
}

export function tail({ params, signal }) {
  const [problems, state, rows, choices] = [slot(), element("span"), element("div"), element("div.row")];
  const kind = select(
    { ariaLabel: "Show", onchange: draw },
    { all: "All events", matched: "Matched", unmatched: "Unmatched" },
  );
  const toggle = button("", () => setPaused(!isPaused));
  const inputs = Object.keys(FILTERS).map((name) =>
    element("input", { name, type: "search", value: params.get(name) ?? "", onchange: applyFilter }),
  );
  const [chosen, offered] = [new Set(params.getAll("column")), new Set()];
  let table, isPaused, filter, events; // events by kind, newest first

  function setPaused(value) {
    isPaused = value;
    fill(toggle, isPaused ? "Resume" : "Pause");
    fill(state, isPaused ? badge("warning", "Paused") : badge("good", "Live"));
  }

  function draw() {
    const hint = `Events${filter.length ? " that pass the filter" : ""} appear here as they are published.`;
    table.show(events[kind.value], emptyState("Waiting for events", hint));
  }

  function rebuild() {
    const query = String(new URLSearchParams([...filter, ...[...chosen].map((name) => ["column", name])]));
    history.replaceState(null, "", query ? `#tail?${query}` : "#tail");
    table = tableOf([...chosen]);
    fill(rows, table.node);
    draw();
  }

  function applyFilter() {
    filter = inputs.filter((input) => input.value).map((input) => [input.name, input.value]);
    events = { all: [], matched: [], unmatched: [] };
    setPaused(false);
    rebuild();
  }

  function offer(name) {
    if (offered.has(name) || (offered.size >= NAMES_OFFERED && !chosen.has(name))) return;
    offered.add(name);
    const onchange = () => {
      if (!chosen.delete(name)) chosen.add(name);
      rebuild();
    };
    const box = element("input", { type: "checkbox", checked: chosen.has(name), onchange });
    choices.append(element("label.row.choice", box, element("code", name)));
  }

  applyFilter();
  chosen.forEach(offer);
  rows.addEventListener("focusin", () => setPaused(true)); // new rows would take the focus away
  poll(signal, REFRESH_MS, problems, async () => {
    if (isPaused) return;
    const asked = filter;
    const query = [...asked, ["after", events.all[0]?.at ?? 0]];
    const fresh = (await get("console/tail", query, signal)).events;
    if (isPaused || asked !== filter) return;
    for (const event of fresh) {
      event.values = valuesByName(event.json);
      [...event.values.keys()].forEach(offer);
      for (const list of [events.all, event.match_count ? events.matched : events.unmatched]) {
        list.unshift(event);
        list.splice(EVENTS_SHOWN);
      }
    }
    // Keep rows still while the user points at one of their controls.
    if (!rows.querySelector("a:hover, button:hover") && fresh.length) draw();
  });

  const controls = [
    form(
      "form.row.bottom",
      applyFilter,
      inputs.map((input) => field(FILTERS[input.name], input)),
      element("button", "Filter"),
    ),
    element("details", element("summary", "Columns"), choices),
  ];
  const note = "A sample of up to five matched and five unmatched events per second";
  return [heading("Live tail", state, kind, toggle), problems, card("Latest events", note, controls, rows)];
}
