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
  notice,
  select,
  slot,
} from "../dom.js";
import { NONE, clock, counted, integer, valuesByName } from "../format.js";
import { typedName } from "../names.js";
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

function tableOf(names, owner) {
  const explain = (one) => () => openTrial(one.json, owner);
  const more = (one) => `and ${integer(one.match_count - IDS_SHOWN)} more`;
  const whole = (one) =>
    element("code.clamp", { title: `Published by ${one.publisher}` }, shortened(one.json));
  const values = (name) => (one) =>
    element("code.clamp", shortened(one.values.get(name)?.join(", ") ?? NONE));
  const table = new Table([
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
          one.match_count > IDS_SHOWN &&
            (one.truncated ? more(one) : button(more(one), () => openTrial(one.json), "button.link")),
        ),
    ],
    [
      "Reasons",
      (one) => (one.truncated ? element("small", "Too large") : button("Explain", explain(one))),
      "number",
    ],
  ]);
  table.node.classList.add("stacked");
  return table;
}

export function tail({ params, signal }) {
  const [problems, state, rows, choices] = [slot(), element("span"), element("div"), element("div.row")];
  const kind = select(
    { ariaLabel: "Show", onchange: draw },
    { all: "All events", matched: "Matched", unmatched: "Unmatched" },
  );
  const [gaps, coverage] = [slot(), element("small.slot")];
  const toggle = button("", () => setPaused(!isPaused));
  const inputs = Object.keys(FILTERS).map((name) =>
    element("input", { name, type: "search", value: params.get(name) ?? "", onchange: applyFilter }),
  );
  const [chosen, offered] = [new Set(params.getAll("column")), new Set()];
  let table, isPaused, filter, events; // events by kind, newest first
  let watched; // what the replies for this filter have told, and how many sampled events are not drawn yet

  function setPaused(value) {
    isPaused = value;
    fill(toggle, isPaused ? "Resume" : "Pause");
    showNews();
  }

  /** Draw new events, or count them while the rows must keep still. */
  function showNews() {
    if (watched.undrawn && !isPaused && !rows.querySelector("a:hover, button:hover")) draw();
    const waiting = watched.undrawn > 0 ? ` · ${counted(watched.undrawn, "new event")}` : "";
    fill(state, isPaused || waiting ? badge("warning", `Paused${waiting}`) : badge("good", "Live"));
  }

  function draw() {
    const hint = `Events${filter.length ? " that pass the filter" : ""} appear here as they are published.`;
    table.show(events[kind.value], emptyState("Waiting for events", hint));
    watched.undrawn = 0;
  }

  /** The cluster samples only while it is asked, so a new `since` means that it has missed some time. */
  function account({ events: fresh, since, published }) {
    if (watched.since !== null && since !== watched.since) {
      const period = `from ${clock(watched.repliedS)} to ${clock(since / 1e6)}`;
      const earlier = watched.gapCount++ > 0 && `, and during ${counted(watched.gapCount - 1, "earlier gap")}`;
      fill(gaps, notice("warning", `Events may be missing: this tab was not watching ${period}`, earlier, "."));
      watched.published = 0;
    }
    watched.total += published - watched.published;
    watched.sampled += fresh.length;
    watched.undrawn += fresh.length;
    Object.assign(watched, { since, published, repliedS: Date.now() / 1e3 });
    fill(coverage, `${integer(watched.sampled)} sampled of ${counted(watched.total, "published event")}`);
  }

  function rebuild() {
    const query = String(new URLSearchParams([...filter, ...[...chosen].map((name) => ["column", name])]));
    history.replaceState(null, "", query ? `#tail?${query}` : "#tail");
    table = tableOf([...chosen], new Map(filter).get("owner"));
    fill(rows, table.node);
    draw();
  }

  function applyFilter() {
    filter = inputs.map((input) => [input.name, typedName(input.value)]).filter(([, value]) => value);
    events = { all: [], matched: [], unmatched: [] };
    watched = { since: null, published: 0, total: 0, sampled: 0, undrawn: 0, gapCount: 0 };
    fill(gaps);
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
  async function fetchNews() {
    const asked = filter;
    const reply = await get("console/tail", [...asked, ["after", events.all[0]?.at ?? 0]], signal);
    if (asked !== filter) return;
    for (const event of reply.events) {
      event.values = valuesByName(event.json);
      [...event.values.keys()].forEach(offer);
      for (const list of [events.all, event.match_count ? events.matched : events.unmatched]) {
        list.unshift(event);
        list.splice(EVENTS_SHOWN);
      }
    }
    account(reply);
    showNews();
  }
  // People publish from another window and then come back, so a hidden tab keeps watching.
  poll(signal, REFRESH_MS, problems, fetchNews, { whenHidden: true });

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
  const latest = card("Latest events", note, controls, coverage, rows);
  return [heading("Live tail", state, kind, toggle), problems, gaps, latest];
}
