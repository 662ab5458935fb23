// The form that creates, edits and deletes a queue.

import { send } from "../api.js";
import { action, button, element, field, form, notice, select, slot } from "../dom.js";

const PLAIN = {
  owner_prefix: ["Or owners starting with", { placeholder: "Any" }],
  key_ttl_s: ["Forget a key after (s)", { type: "number", step: "any", placeholder: "30 days" }],
  cooldown_s: ["Cooldown (s)", { type: "number", step: "any", placeholder: "None" }],
  hold_s: ["Hold an alarm for (s)", { type: "number", step: "any", placeholder: "No timer" }],
  outage_s: ["Assume an outage after (s)", { type: "number", step: "any", placeholder: "Never" }],
  silence_s: ["Or report silence after (s)", { type: "number", step: "any", placeholder: "Never" }],
  order_by: ["Order events by", { placeholder: "Arrival" }],
  order_ttl_s: ["Forget the order after (s)", { type: "number", step: "any", placeholder: "As the key" }],
  digest_s: ["Digest after (s)", { type: "number", step: "any", placeholder: "None" }],
  digest_at: ["Or daily or weekly at", { placeholder: "08:00, or Mon 08:00" }],
  time_zone: ["Time zone", { placeholder: "UTC" }],
  attempts_max: ["Attempts", { type: "number", placeholder: "10; 13 with a webhook" }],
  backlog_max: ["Largest backlog", { type: "number", placeholder: "10,000,000" }],
};
const WHEN_FULL = { "": "Default", refuse: "Refuse publications", drop_oldest: "Drop the oldest" };
const SWITCHES = {
  notify_once: "Notify once",
  notify_cleared: "Notify when cleared",
  repeat: "Repeat after each cooldown",
  event_time: "Use the events’ own time",
};
const HIDDEN = "The URL’s path and the headers’ values are hidden. They are kept unless you edit their field.";
const INCLUDED = { metadata: "Include metadata", expr: "Include expressions" };

/** Only for `hold_s` does 0 differ from no value. */
const shownValue = (stored, key) => (key === "hold_s" ? (stored?.hold_s ?? "") : stored?.[key] || "");

/** `stored` and `tag` are null for a new queue. `onClose` gets { name, secret, isDeleted } after a change. */
export function queueEditor({ stored, tag, onClose }) {
  const name = element("input", { value: stored?.name ?? "", readOnly: stored !== null, required: true });
  const lines = (value, placeholder) =>
    element("textarea", { value, placeholder, rows: 2, spellcheck: false });
  const owners = lines(stored?.owners?.join("\n") ?? "", "All, or one on each line");
  const keyParts = lines(stored?.key_parts.join("\n") ?? "", "None, or one attribute on each line");
  const switches = Object.keys(SWITCHES).map((value) =>
    element("input", { type: "checkbox", value, checked: stored?.[value] ?? false }),
  );
  const inputs = Object.fromEntries(
    Object.entries(PLAIN).map(([key, [, properties]]) => [
      key,
      element("input", { ...properties, value: String(shownValue(stored, key)) }),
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
  const outcome = slot();

  // The form cannot show these whole: a name may contain a line break, and credentials are hidden.
  // So they are sent only if they were edited, and otherwise the cluster keeps them.
  const initial = new Map([owners, keyParts, url, headers].map((input) => [input, input.value]));
  const ifEdited = (input, read) => (input.value === initial.get(input) ? undefined : read(input.value));

  function settings() {
    return {
      ...Object.fromEntries(Object.entries(inputs).map(([key, input]) => [key, valueOf(input)])),
      owners: ifEdited(owners, namesOf),
      key: ifEdited(keyParts, namesOf),
      ...Object.fromEntries(switches.map((box) => [box.value, box.checked])),
      include: included.filter((box) => box.checked).map((box) => box.value),
      on_full: onFull.value || null,
      webhook: url.value ? { url: ifEdited(url, String), headers: ifEdited(headers, headersOf) } : null,
    };
  }

  const path = () => `v1/queues/${encodeURIComponent(name.value)}`;
  const condition = stored ? { "If-Match": `"${tag}"` } : { "If-None-Match": "*" };
  const save = action(outcome, async () => onClose(await send("PUT", path(), settings(), null, condition)));
  const remove = action(outcome, async () => {
    if (!confirm(`Delete ${stored.name} and all its notifications? This cannot be undone.`)) return;
    await send("DELETE", path(), undefined, null, condition);
    onClose({ name: stored.name, isDeleted: true });
  });
  const row = (...keys) => keys.map((key) => field(PLAIN[key][0], inputs[key]));
  const title = stored ? `Edit ${stored.name}` : "New queue";
  const node = form(
    "form.card",
    save,
    element("h2", title),
    element("div.fields", field("Name", name), field("Owners", owners), row("owner_prefix")),
    element("div.fields", field("Key", keyParts), row("key_ttl_s", "cooldown_s")),
    element("div.fields", row("hold_s", "silence_s", "outage_s")),
    element("div.fields", row("order_by", "order_ttl_s")),
    element(
      "div.row",
      switches.map((box) => element("label.row.choice", box, SWITCHES[box.value])),
    ),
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
      button("Cancel", () => onClose()),
      element("span.grow"),
      stored && button("Delete", remove, "button.bad"),
    ),
    outcome,
  );
  node.ariaLabel = title;
  return { node, focus: () => (stored ? owners : name).focus() };
}

/** An empty field resets its setting. */
function valueOf(input) {
  if (input.value === "") return null;
  return input.type === "number" ? input.valueAsNumber : input.value;
}

function namesOf(text) {
  const names = text.split("\n").filter(Boolean);
  return names.length ? names : null;
}

function headersOf(text) {
  const lines = text.split("\n").filter((line) => line.trim());
  return Object.fromEntries(
    lines.map((line) => {
      const [, name, value] = /^([^:]*):?(.*)$/.exec(line).map((part) => part.trim());
      if (!value) throw new Error(`the header ${name} has no value; write “Name: value”, or delete its line`);
      return [name, value];
    }),
  );
}
