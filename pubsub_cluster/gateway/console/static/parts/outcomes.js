// What the queues would do with a tried event, and what keeps their notifications from the owner.

import { badge, element } from "../dom.js";
import { counted } from "../format.js";
import { queueLink } from "./queue-states.js";

/** Outcomes without an entry add nothing to the rule's own badges. */
const OUTCOMES = {
  new: ["good", "Would notify"],
  waiting: ["good", "Would wait"],
  cleared: ["good", "Would clear the alarm"],
  withdrawn: ["warning", "Would withdraw"],
  not_new: ["warning", "Not new"],
  already_reported: ["warning", "Already reported"],
  cooldown: ["warning", "In a cooldown"],
  late: ["warning", "Late"],
  no_key: ["warning", "Lacks the key"],
  dead_letter: ["bad", "Dead letter"],
};
const OBSTACLES = {
  suspended: "Queue suspended",
  full: "Queue full",
  failing: "Deliveries fail",
  retrying: "Waits for a retry",
  no_consumer: "No consumer",
  dead_letter: "Dead letter",
};

function labelsOf({ outcome, is_waiting, held_up_by }) {
  if (outcome === "not_taken") return held_up_by.map(() => ["warning", "Another queue is full"]);
  const own = is_waiting && outcome !== "cooldown" ? ["neutral", "Already waiting"] : OUTCOMES[outcome];
  const obstacles = held_up_by.map((code) => ["bad", OBSTACLES[code]]);
  return own && !(obstacles.length && own[0] === "good") ? [own, ...obstacles] : obstacles;
}

/** The label and the sentence for a subscription that none of the known queues takes. */
function withoutQueue({ queues }, identity) {
  if (!queues) return ["warning", "Queues not asked", "The event is too large, or the subscription is gone."];
  if (identity.owner !== null)
    return ["neutral", "Queues unknown", "This account sees only its own queues, and none of them takes it."];
  return ["bad", "No queue takes it", "Only a listener, a durable receiver or the publisher hears of a match."];
}

export const isHeldUp = ({ queues = [] }) => queues.some((one) => one.outcome !== "not_taken" && one.held_up_by.length);

/** A match notifies nobody if all its queues hold it back, so the closed row says that too. */
export function outcomeBadges(item, identity) {
  const labels = item.is_taken ? item.queues.flatMap(labelsOf) : [withoutQueue(item, identity)];
  // A full queue refuses the whole batch, but only if that has a notification for it.
  const isDoubtful = item.queues?.some((one) => one.held_up_by.includes("full"));
  const shown = (tone, text) => badge(isDoubtful && tone === "good" ? "neutral" : tone, text);
  return [...new Map(labels.map(([tone, text]) => [text, shown(tone, text)])).values()];
}

export function outcomeLines(item, identity) {
  const isShown = (one) => one.outcome !== "not_taken" || one.held_up_by.length > 0;
  const others = item.queues?.filter((one) => !isShown(one)).map((one) => one.name) ?? [];
  if (item.queues_omitted) others.push(counted(item.queues_omitted, "more queue"));
  const tone = (one) => (one.outcome === "not_taken" ? ".toned.warning" : one.held_up_by.length ? ".toned.bad" : "");
  const line = (one) => element(`div${tone(one)}`, "Queue ", queueLink(one.name), `: ${one.text}`);
  return element(
    "div.queue-outcomes",
    item.queues?.filter(isShown).map(line),
    !item.is_taken && element("div", withoutQueue(item, identity)[2]),
    others.length > 0 && element("div.muted", `Other queues: ${others.join(", ")}`),
  );
}
