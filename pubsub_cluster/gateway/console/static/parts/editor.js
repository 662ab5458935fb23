// Edits one subscription, and previews it on recent events while the user types.

import { get, latestOnly, pause, randomId, repeatableSend, send } from "../api.js";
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
  problem,
  prose,
  select,
  slot,
  withLabels,
} from "../dom.js";
import { counted, indented, integer, rounded } from "../format.js";
import { shownName, typedName } from "../names.js";
import { mayDiscardEdits, watchEdits } from "../unsaved.js";
import { areaNames, drawings } from "./areas.js";
import { queueChoice } from "./queue-choice.js";
import { lossesOfSubscription } from "./queue-losses.js";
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
const LABELS = {
  filter: "Filter",
  clear_when: "Clear when",
  queue: "Queues",
  valid_from: "Valid from",
  valid_until: "Valid until",
  owners: "Owners",
  owner_prefix: "Or owners starting with",
};

const STATES = {
  active: ["good", "Active"],
  paused: ["warning", "Paused"],
  pending: ["neutral", "Not yet valid"],
  expired: ["neutral", "Expired"],
};

export const stateBadge = ({ state }) => badge(...STATES[state]);

/** `stored` is null for a new subscription. `onClose` gets notices if the user has saved or deleted it. */
export function editor({ stored, identity, signal, onClose }) {
  const mayChange = identity.roles.includes("subscriber");
  const input = (value, placeholder) =>
    element("input", { value: shownName(value ?? ""), readOnly: value != null, placeholder });
  const id = input(stored?.id, "Generated if empty");
  const owner = input(stored?.owner ?? identity.owner, "“default” if empty");
  // The page generates the id, so that saving again cannot make a second subscription.
  const generatedId = randomId();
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
  const queues = queueChoice(stored?.queue, identity, signal);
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
  const [outcome, warnings] = [slot(), slot()];
  const draft = () => ({
    id: stored?.id ?? (typedName(id.value) || generatedId),
    owner: stored?.owner ?? identity.owner ?? typedName(owner.value),
    dialect: dialect.value,
    text: areas.unfold(text.value),
    ...search.value(),
    clear_when: areas.unfold(clearWhen.value),
    queue: queues.value(),
    valid_from: validFrom.value,
    valid_until: validUntil.value,
    metadata: metadata.value,
    enabled: !paused.checked,
    revision: stored?.revision,
  });

  const refresh = latestOnly(signal, outcome, async (latest) => {
    text.placeholder = EXAMPLES[dialect.value];
    search.show(dialect.value);
    text.required = !search.value().filter && stored?.text !== "";
    const outdated = outcome.firstChild; // a later failure to save must stay
    const show = (found, ...shown) => {
      outdated?.remove();
      fill(warnings, warningNotices(found.map((one) => one.message)));
      fill(preview, shown);
    };
    if (!text.value.trim() && !search.value().filter)
      return show([], element("p.muted", "Type an expression to test it on recent events."));
    await pause(TYPING_PAUSE_MS);
    const found = await send("POST", "console/preview", draft(), latest).catch((error) => {
      if (!latest.aborted) show([], element("p.muted", "There is no preview."));
      throw withLabels(error, LABELS);
    });
    show(found.warnings, drawings(found.outlines, "div.outlines.large"), report(found));
  });
  const sendOnce = repeatableSend();
  const lossesOf = async (change) =>
    lossesOfSubscription(await get("console/at-stake", { id: stored.id }), change, identity);
  const save = action(outcome, async () => {
    if (stored && !isEdited()) return onClose(notice("neutral", `${shownName(stored.id)} is unchanged.`));
    const sent = draft();
    const change = stored && changeBetween(opened, sent);
    const losses = change ? await lossesOf(change) : [];
    if (losses.length && !confirm([...losses, "Save anyway?"].join("\n\n"))) return;
    const saved = await sendOnce(stored ? "PUT" : "POST", "console/draft", sent).catch((error) => {
      throw inPageWords(error, sent.id === generatedId && generatedId);
    });
    const whose = !sent.owner && " Its owner is “default”.";
    onClose([notice("good", `Saved ${shownName(saved.id)}.`, whose), warningNotices(saved.warnings)]);
  });
  const remove = action(outcome, async () => {
    const question = `Delete ${shownName(stored.id)}? This cannot be undone.`;
    if (!confirm([...(await lossesOf("delete")), question].join("\n\n"))) return;
    await sendOnce("DELETE", `console/draft?${new URLSearchParams({ id: stored.id })}`);
    onClose(notice("good", `Deleted ${shownName(stored.id)}.`));
  });
  dialect.value = stored?.dialect ?? "";
  search.show(dialect.value);
  const close = () => mayDiscardEdits() && onClose();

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
    outcome,
    warnings,
    search.node,
    queues.node,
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
    element("h3", "Preview"),
    stored && stored.state !== "active" && element("small", "As if it were active. It matches nothing now."),
    preview,
  );
  node.addEventListener("keydown", (event) => event.key === "Escape" && close());
  const [isEdited, opened] = [watchEdits(node, draft), structuredClone(draft())];
  refresh();
  return node;
}

/** Return "pause" or "edit" for a change that can withdraw waiting notifications. */
function changeBetween(before, after) {
  const rule = ({ dialect, text, settings, filter }) => JSON.stringify([dialect, text, settings, filter]);
  if (before.enabled && !after.enabled) return "pause";
  return rule(before) !== rule(after) && "edit";
}

const warningNotices = (messages) => messages.map((message) => notice("warning", prose(message)));

function inPageWords(error, generatedId) {
  if (error.code === "duplicate_id" && generatedId)
    return problem(`an earlier save has created this subscription, as ${generatedId}`, "Open it to change it.");
  if (error.code === "duplicate_id")
    return problem("a subscription with this id exists", "Choose another id, or open that one to change it.");
  if (error.code === "precondition_failed")
    return problem(
      "this subscription has changed since you opened it",
      "Nothing was saved. Copy your changes, and open it again.",
    );
  return withLabels(error, LABELS);
}

function report(preview) {
  const incomplete = !preview.complete && notice("warning", "The time limit left some events untested.");
  if (!preview.event_count)
    return incomplete || element("p.muted", "The expression is valid. There are no recent events to test it on.");
  const share = (count, tone) =>
    bar(count / preview.event_count, rounded((100 * count) / preview.event_count, "%"), tone);
  const total = `Matches ${integer(preview.match_count)} of ${counted(preview.event_count, "recent event")}`;
  return [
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
