// Lets the editor of a subscription choose its queues.

import { get } from "../api.js";
import { element, fill } from "../dom.js";
import { MODES, modeOf } from "./queue-modes.js";

const OFFERED_MAX = 12;

/** `stored` and `value()` are names with commas between them. */
export function queueChoice(stored, identity, signal) {
  const chosen = new Set(stored ? stored.split(", ") : []);
  const boxes = element("div");
  const others = element("input", { ariaLabel: "Other queues", placeholder: "Other names, with commas" });
  const hint = element("small");

  function choice([name, queue]) {
    const onchange = () => chosen.delete(name) || chosen.add(name);
    const box = element("input", { type: "checkbox", ariaLabel: name, checked: chosen.has(name), onchange });
    const mode = queue && MODES[modeOf(queue)].label.toLowerCase();
    const isDigest = Boolean(queue?.digest_s || queue?.digest_at);
    return element("label.row.choice", box, name, element("small", mode, isDigest && ", in a digest"));
  }

  function show({ items, found }) {
    const offered = items.slice(0, OFFERED_MAX).map((one) => [one.name, one]);
    const known = new Map(items.map((one) => [one.name, one]));
    fill(boxes, [...new Map([...offered, ...[...chosen].map((name) => [name, known.get(name)])])].map(choice));
    // An account that is bound to an owner may name shared queues, although it cannot list them.
    others.hidden = found <= OFFERED_MAX && identity.owner === null && !others.value;
    const isEmpty = others.hidden && !found;
    fill(hint, isEmpty ? "There is no queue yet." : "With none chosen, each queue that accepts the owner takes it.");
  }

  show({ items: [] });
  get("console/queues", { order: "name" }, signal).then(show, () => {}); // names can still be typed
  return {
    node: element("fieldset.field", element("legend", "Queues"), boxes, others, hint),
    value: () => [...chosen, others.value.trim()].filter(Boolean).join(", "),
  };
}
