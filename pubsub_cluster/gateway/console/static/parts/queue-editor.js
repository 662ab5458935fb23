// The form that creates, edits and deletes a queue.

import { get, repeatableSend } from "../api.js";
import { action, button, element, field, fill, form, notice, problem, select, slot, withLabels } from "../dom.js";
import { keyParts, shownName, typedName } from "../names.js";
import { mayDiscardEdits, watchEdits } from "../unsaved.js";
import { lossesOf, lossesOfDeletion } from "./queue-losses.js";
import { MODES, modeOf } from "./queue-modes.js";

const PLAIN = {
  owner_prefix: ["Or owners starting with", { placeholder: "Any" }],
  key_ttl_s: ["Forget a key after (s)", { type: "number", step: "any", placeholder: "Default" }],
  cooldown_s: ["Cooldown (s)", { type: "number", step: "any", placeholder: "None" }],
  hold_s: ["Hold an alarm for (s)", { type: "number", step: "any", placeholder: "No timer" }],
  outage_s: ["Assume an outage after (s)", { type: "number", step: "any", placeholder: "Never" }],
  silence_s: ["Report silence after (s)", { type: "number", step: "any", required: true }],
  order_by: ["Order events by", { placeholder: "Arrival" }],
  order_ttl_s: ["Forget the order after (s)", { type: "number", step: "any", placeholder: "As the key" }],
  digest_s: ["Digest after (s)", { type: "number", step: "any", placeholder: "None" }],
  digest_at: ["Or at a fixed time", { placeholder: "08:00, Mon 08:00 or 1 08:00" }],
  time_zone: ["Time zone", { placeholder: "UTC" }],
  attempts_max: ["Attempts", { type: "number", placeholder: "10; 13 with a webhook" }],
  backlog_max: ["Largest backlog", { type: "number", placeholder: "10,000,000" }],
};
const WHEN_FULL = { "": "Default", refuse: "Refuse publications", drop_oldest: "Drop the oldest" };
const SWITCHES = {
  notify_cleared: "Notify when cleared",
  repeat: "Repeat after each cooldown",
  event_time: "Use the events’ own time",
};
const HIDDEN = "The URL’s path and the headers’ values are hidden. They are kept unless you edit their field.";
const INCLUDED = { metadata: "Include metadata", expr: "Include expressions" };
const LABELS = {
  ...Object.fromEntries(Object.entries(PLAIN).map(([key, [label]]) => [key, label])),
  ...SWITCHES,
  notify_once: MODES.once.label,
  notify_new: MODES.new.label,
  queue: "Queues",
  owners: "Owners",
  key: "Key",
  watch: "Watch",
  on_full: "When full",
  "webhook.url": "Webhook URL",
  headers: "Webhook headers",
};
const VALID_NAME = /^[A-Za-z0-9][\w.@-]{0,63}$/;
const OF_MODES = new Set(Object.values(MODES).flatMap((mode) => mode.settings));
/** These mean something only beside another setting. */
const NEEDS = {
  repeat: "cooldown_s",
  order_ttl_s: "order_by",
  event_time: "order_by",
  time_zone: "digest_at",
  headers: "url",
};

function shownValue(stored, key) {
  if (key === "hold_s") return stored?.hold_s ?? ""; // only here does 0 differ from no value
  return key === "time_zone" && stored?.time_zone === "UTC" ? "" : stored?.[key] || "";
}

const isSet = (control) => (control.type === "checkbox" ? control.checked : control.value.trim() !== "");

/** `stored` and `tag` are null for a new queue. `onClose` gets { name, secret, isDeleted } after a change. */
export function queueEditor({ stored, tag, identity, onClose }) {
  const name = element("input", { value: stored?.name ?? "", readOnly: stored !== null, required: true });
  const lines = (value, placeholder) =>
    element("textarea", { value, placeholder, rows: 2, spellcheck: false });
  const owners = lines(stored?.owners?.map(shownName).join("\n") ?? "", "All, or one on each line");
  const [keyLines, watchLines] = [stored?.key, stored?.watch].map((names) =>
    lines(keyParts(names).map(shownName).join("\n"), "One attribute on each line"),
  );
  keyLines.required = true;
  const modes = Object.keys(MODES).map((value) =>
    element("input", { type: "radio", name: "mode", value, checked: value === modeOf(stored) }),
  );
  const mode = () => modes.find((one) => one.checked).value;
  const applies = (key) => !OF_MODES.has(key) || MODES[mode()].settings.includes(key);
  const switches = Object.keys(SWITCHES).map((value) =>
    element("input", { type: "checkbox", value, checked: stored?.[value] ?? false }),
  );
  const inputs = Object.fromEntries(
    Object.entries(PLAIN).map(([key, [, properties]]) => [
      key,
      element("input", { ...properties, value: shownName(String(shownValue(stored, key))) }),
    ]),
  );
  const onFull = select({}, WHEN_FULL);
  onFull.value = stored?.on_full ?? "";
  const included = Object.keys(INCLUDED).map((value) =>
    element("input", { type: "checkbox", value, checked: stored?.include.includes(value) ?? false }),
  );
  const url = element("input", { type: "url", value: stored?.webhook?.url ?? "", placeholder: "None" });
  const hidden = stored?.webhook?.headers ?? [];
  const headers = lines(hidden.map((one) => `${one}: `).join("\n"), "Authorization: Bearer …");
  const [outcome, removals] = [slot(), slot()];
  const controls = {
    ...inputs,
    ...Object.fromEntries(switches.map((box) => [box.value, box])),
    ...{ key: keyLines, watch: watchLines, url, headers },
  };

  /** A field that lacks what it needs stays in sight while it has a value, so that saving can refuse it. */
  function showWhatApplies() {
    for (const [key, control] of Object.entries(controls)) {
      const isNeedless = key in NEEDS && !isSet(controls[NEEDS[key]]) && !isSet(control);
      control.disabled = control.parentNode.hidden = !applies(key) || (isNeedless && !control.matches(":focus"));
    }
    const removed = Object.keys(controls).filter((key) => !applies(key) && isSet(controls[key]));
    const labels = removed.map((key) => `“${LABELS[key]}”`).join(", ");
    fill(removals, labels !== "" && notice("warning", `With this choice, saving removes ${labels}.`));
  }

  // The form cannot show these whole: a name may contain a line break, and credentials are hidden.
  // So they are sent only if they were edited, and otherwise the cluster keeps them.
  const initial = new Map([owners, keyLines, watchLines, url, headers].map((input) => [input, input.value]));
  const ifEdited = (input, read) => (input.value === initial.get(input) ? undefined : read(input.value));

  function settings() {
    if (!url.value && isSet(headers))
      throw problem("the webhook has headers, but no URL", "Give a URL, or empty “Webhook headers”.");
    return {
      ...Object.fromEntries(Object.entries(inputs).map(([key, input]) => [key, valueOf(input, stored?.[key])])),
      owners: ifEdited(owners, (text) => namesOf(text, stored?.owners)),
      key: ifEdited(keyLines, (text) => namesOf(text, keyParts(stored?.key))),
      watch: ifEdited(watchLines, (text) => namesOf(text, keyParts(stored?.watch))),
      ...Object.fromEntries(switches.map((box) => [box.value, box.checked])),
      ...Object.fromEntries([...OF_MODES].filter((key) => !applies(key)).map((key) => [key, null])),
      notify_once: mode() === "once" || (mode() === modeOf(stored) && stored?.notify_once),
      notify_new: mode() === "new",
      include: included.filter((box) => box.checked).map((box) => box.value),
      on_full: onFull.value || null,
      webhook: url.value ? { url: ifEdited(url, String), headers: ifEdited(headers, headersOf) } : null,
    };
  }

  const sendOnce = repeatableSend();
  const condition = stored ? { "If-Match": `"${tag}"` } : { "If-None-Match": "*" };
  const change = (method, body) =>
    sendOnce(method, `v1/queues/${name.value.trim()}`, body, condition).catch((error) => {
      throw inPageWords(error, stored);
    });
  const present = async () => (await get("console/queue-settings", { name: stored.name })).stored;
  const save = action(outcome, async () => {
    if (stored && !isEdited()) return onClose();
    if (!VALID_NAME.test(name.value.trim()))
      throw problem(
        "a queue cannot have this name",
        "Use up to 64 letters without accents, digits and _ . @ -, and start with a letter or digit.",
      );
    const changed = settings();
    if (stored) {
      const losses = lossesOf(await present(), changed, identity);
      if (losses.length && !confirm(`${losses.join("\n\n")}\n\nSave anyway? This cannot be undone.`)) return;
    }
    onClose(await change("PUT", changed));
  });
  const remove = action(outcome, async () => {
    const question = `Delete ${stored.name}? This cannot be undone.`;
    if (!confirm([...lossesOfDeletion(await present()), question].join("\n\n"))) return;
    await change("DELETE");
    onClose({ name: stored.name, isDeleted: true });
  });
  const close = () => mayDiscardEdits() && onClose();
  const row = (...keys) => keys.map((key) => field(PLAIN[key][0], inputs[key]));
  const title = stored ? `Edit ${stored.name}` : "New queue";
  const node = form(
    "form.card",
    save,
    element("h2", title),
    element("fieldset.modes", element("legend", "When to tell"), modes.map(modeChoice)),
    removals,
    element("div.fields", field("Name", name), field("Owners", owners), row("owner_prefix")),
    element(
      "div.fields",
      field("Key", keyLines, "What an event is about, such as listing or symbol."),
      field("Watch", watchLines, "A change of these values is told too."),
      row("silence_s", "outage_s", "key_ttl_s", "cooldown_s", "hold_s", "order_by", "order_ttl_s"),
    ),
    element(
      "div.row",
      switches.map((box) => element("label.row.choice", box, SWITCHES[box.value])),
    ),
    element("h3", "Delivery"),
    element("div.fields", row("digest_s", "digest_at", "time_zone")),
    element("div.fields", row("attempts_max", "backlog_max"), field("When full", onFull)),
    element("div.fields", field("Webhook URL", url), field("Webhook headers", headers)),
    stored?.webhook && notice("neutral", HIDDEN),
    element(
      "div.row",
      included.map((box) => element("label.row.choice", box, INCLUDED[box.value])),
    ),
    element(
      "div.row",
      element("button.primary", "Save"),
      button("Cancel", close),
      element("span.grow"),
      stored && button("Delete", remove, "button.bad"),
    ),
    outcome,
  );
  node.ariaLabel = title;
  node.addEventListener("input", showWhatApplies);
  showWhatApplies();
  node.addEventListener("keydown", (event) => event.key === "Escape" && close());
  const isEdited = watchEdits(node, () => [...node.elements].map((one) => [one.value, one.checked]));
  return { node, focus: () => modes.find((one) => one.checked).focus() };
}

function modeChoice(radio) {
  const { label, hint } = MODES[radio.value];
  radio.ariaLabel = label;
  return element("label", radio, element("span", label), element("small", hint));
}

function inPageWords(error, stored) {
  if (error.code === "precondition_failed")
    return stored
      ? problem("this queue has changed since you opened it", "Nothing was saved. Cancel, and edit it again.")
      : problem("a queue with this name exists", "Choose another name, or open that queue to change it.");
  return withLabels(error, LABELS);
}

/** An empty field resets its setting. */
function valueOf(input, storedValue) {
  if (input.value.trim() === "") return null;
  return input.type === "number" ? input.valueAsNumber : typedName(input.value, [storedValue ?? ""]);
}

function namesOf(text, storedNames) {
  const names = text.split("\n").map((line) => typedName(line, storedNames ?? []));
  return names.some(Boolean) ? names.filter(Boolean) : null;
}

function headersOf(text) {
  const headers = new Map();
  for (const line of text.split("\n").filter((one) => one.trim())) {
    const [, name, value] = /^([^:]*):?(.*)$/.exec(line).map((part) => part.trim());
    if (!value) throw problem(`the header ${name} has no value`, "Write “Name: value”, or delete its line.");
    if (headers.has(name.toLowerCase()))
      throw problem(`the header ${name} is given twice`, "Join its values with commas on one line.");
    headers.set(name.toLowerCase(), [name, value]);
  }
  return Object.fromEntries(headers.values());
}
