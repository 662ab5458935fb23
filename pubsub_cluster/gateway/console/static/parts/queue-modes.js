// The answers to "when to tell", and the settings that apply to each.

const KEYED = ["key", "key_ttl_s", "cooldown_s", "order_by", "order_ttl_s"];
const MATCHING = [...KEYED, "hold_s", "watch", "event_time"];

export const MODES = {
  each: {
    label: "Each match",
    hint: "For routing and audit trails.",
    settings: ["cooldown_s", "repeat"],
  },
  begins: {
    label: "Each time a key begins to match",
    hint: "For prices and alarms. A key names a thing, such as a share or a sensor.",
    settings: [...MATCHING, "notify_cleared", "repeat"],
  },
  once: {
    label: "Once for each key",
    hint: "Never again for that subscription, even after an edit.",
    settings: MATCHING,
  },
  new: {
    label: "Only new keys",
    hint: "For saved searches. Each owner hears once of what came after the search was saved.",
    settings: MATCHING,
  },
  silence: {
    label: "When a key falls silent",
    hint: "For heartbeats.",
    settings: [...KEYED, "silence_s", "outage_s", "notify_cleared"],
  },
};

export function modeOf(queue) {
  if (!queue?.key) return "each";
  if (queue.silence_s) return "silence";
  if (queue.notify_new) return "new";
  return queue.notify_once ? "once" : "begins";
}
