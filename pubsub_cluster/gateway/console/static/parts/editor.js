// Edits one subscription, and previews it on recent events while the user types.

import { latestOnly, pause, send } from "../api.js";
import {
  action,
  badge,
  bar,
  button,
  element,
  field,
  fill,
  form,
  notice,
  prose,
  select,
  slot,
} from "../dom.js";
import { counted, indented, integer, rounded } from "../format.js";
import { areaNames, drawings } from "./areas.js";
import { searchSettings } from "./search.js";

const TYPING_PAUSE_MS = 300;
const ROWS_MAX = 16;
const DIALECTS = {
  "": "Native",
  sql: "SQL or JMS selector",
  servicebus: "Service Bus filter",
  eventbridge: "EventBridge pattern",
  sns: "SNS filter policy",
  search: "Search box",
};
const EXAMPLES = {
  "": 'origin = "JFK" AND delay > 60',
  sql: "origin LIKE 'J%' AND delay > 60",
  servicebus: "sys.Label = 'late' AND user.delay > 60",
  eventbridge: '{"detail": {"origin": ["JFK"]}}',
  sns: '{"delay": [{"numeric": [">", 60]}]}',
  search: 'road bike -kids "carbon frame"',
};

const STATES = {
  active: ["good", "Active"],
  paused: ["warning", "Paused"],
  pending: ["neutral", "Not yet valid"],
  expired: ["neutral", "Expired"],
};

export const stateBadge = ({ state }) => badge(...STATES[state]);

/** `stored` is null for a new subscription. `onClose` gets a message if something was changed. */
export function editor({ stored, identity, signal, onClose }) {
  const mayChange = identity.roles.includes("subscriber");
  const input = (value, placeholder) =>
    element("input", { value: value ?? "", readOnly: value != null, placeholder });
  const id = input(stored?.id, "Generated if empty");
  const owner = input(stored?.owner ?? identity.owner, "Who is notified");
  const dialect = select({ onchange: () => refresh() }, DIALECTS);
  const areas = areaNames();
  const text = element("textarea", {
    value: areas.fold(stored?.text ?? ""),
    rows: stored?.settings ? 2 : Math.min(ROWS_MAX, Math.max(4, stored?.text.split("\n").length ?? 0)),
    required: true,
    spellcheck: false,
    oninput: () => refresh(),
  });
  text.setSelectionRange(0, 0); // or the focus would scroll to the end
  const search = searchSettings(stored, areas, () => refresh());
  const clearWhen = element("textarea", {
    value: areas.fold(stored?.clear_when ?? ""),
    rows: 1,
    spellcheck: false,
    placeholder: "Optional, in the same dialect",
    oninput: () => refresh(),
  });
  const time = (value) => element("input", { value: value ?? "", placeholder: "2030-01-31T12:00Z" });
  const [validFrom, validUntil] = [time(stored?.valid_from), time(stored?.valid_until)];
  const metadata = element("textarea", {
    value: stored?.metadata ?? "",
    rows: 2,
    spellcheck: false,
    placeholder: '{"title": "Late flights"}',
  });
  const paused = element("input", { type: "checkbox", checked: stored?.enabled === false });
  const preview = element("div.stack", { ariaLive: "polite" });
  const outcome = slot();
  const draft = () => ({
    id: stored?.id ?? id.value,
    owner: owner.value,
    dialect: dialect.value,
    text: areas.unfold(text.value),
    ...search.value(),
    clear_when: areas.unfold(clearWhen.value),
    valid_from: validFrom.value,
    valid_until: validUntil.value,
    metadata: metadata.value,
    enabled: !paused.checked,
    revision: stored?.revision,
  });

  const refresh = latestOnly(signal, preview, async (latest) => {
    text.placeholder = EXAMPLES[dialect.value];
    search.node.hidden = dialect.value !== "search";
    text.required = !search.value().filter && stored?.text !== "";
    fill(outcome);
    if (!text.value.trim() && !search.value().filter)
      return fill(preview, element("p.muted", "Type an expression to test it on recent events."));
    await pause(TYPING_PAUSE_MS);
    const found = await send("POST", "console/preview", draft(), latest);
    fill(preview, drawings(found.outlines, "div.outlines.large"), report(found));
  });
  const save = action(outcome, async () => {
    const saved = await send(stored ? "PUT" : "POST", "console/draft", draft());
    onClose(`Saved ${saved.id}.`);
  });
  const remove = action(outcome, async () => {
    if (!confirm(`Delete ${stored.id}? This cannot be undone.`)) return;
    await send("DELETE", `console/draft?${new URLSearchParams({ id: stored.id })}`);
    onClose(`Deleted ${stored.id}.`);
  });
  dialect.value = stored?.dialect ?? "";
  search.node.hidden = dialect.value !== "search";
  const initial = JSON.stringify(draft());
  const isUnchanged = () => JSON.stringify(draft()) === initial;
  const mayClose = () => !node.isConnected || isUnchanged() || confirm("Discard your changes?");
  const close = () => mayClose() && onClose();

  const node = form(
    "form.card",
    save,
    element(
      "div.row",
      element("h2.grow", stored ? "Edit subscription" : "New subscription"),
      stored && stateBadge(stored),
    ),
    stored?.set &&
      notice("neutral", `It is in the set “${stored.set}”, whose next apply undoes your changes.`),
    element("div.row", field("Id", id), field("Owner", owner)),
    field("Dialect", dialect),
    field("Expression", text),
    search.node,
    field("Clear when", clearWhen, "For keyed queues: when a key is back to normal."),
    element("div.row", field("Valid from", validFrom), field("Valid until", validUntil)),
    field("Metadata", metadata),
    element("label.row", paused, "Paused"),
    element(
      "div.row",
      element("button.primary", { disabled: !mayChange }, "Save"),
      button("Cancel", close),
      element("small.grow", mayChange ? "Ctrl+Enter saves" : "Saving needs the subscriber role."),
      stored && mayChange && button("Delete", remove, "button.bad"),
    ),
    outcome,
    element("h3", "Preview"),
    stored && stored.state !== "active" && element("small", "As if it were active. It matches nothing now."),
    preview,
  );
  node.addEventListener("keydown", (event) => event.key === "Escape" && close());
  refresh();
  return { node, mayClose };
}

function report(preview) {
  const warnings = preview.warnings.map((warning) => notice("warning", prose(warning.message)));
  const incomplete = !preview.complete && notice("warning", "The time limit left some events untested.");
  if (!preview.event_count) {
    return [
      warnings,
      incomplete || element("p.muted", "The expression is valid. There are no recent events to test it on."),
    ];
  }
  const share = (count, tone) =>
    bar(count / preview.event_count, rounded((100 * count) / preview.event_count, "%"), tone);
  const total = `Matches ${integer(preview.match_count)} of ${counted(preview.event_count, "recent event")}`;
  return [
    warnings,
    incomplete,
    element("div", total, share(preview.match_count)),
    preview.conditions.map((one) =>
      element("div", element("code.clamp", one.text), share(one.match_count, "neutral")),
    ),
    preview.examples.map((json) =>
      element("details", element("summary", "A matching event"), element("pre", indented(json))),
    ),
  ];
}
