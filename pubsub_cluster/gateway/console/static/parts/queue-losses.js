// Says what a change of a queue or of a subscription would end or delete, so that its editor can ask first.

import { counted, integer } from "../format.js";
import { keyParts } from "../names.js";

const BACKLOG_DEFAULT = 10_000_000;

/** Return a sentence for each loss. `queue` has the present settings and figures. */
export function lossesOf(queue, settings, identity) {
  const drops = settings.on_full === "drop_oldest" || identity.owner !== null;
  const excess = queue.backlog + queue.dead_letters - (settings.backlog_max ?? BACKLOG_DEFAULT);
  const hasNewKey = settings.key !== undefined && String(keyParts(settings.key)) !== String(keyParts(queue.key));
  const forgetsKeys = hasNewKey || (settings.silence_s === null) !== (queue.silence_s === null);
  const mayHaveAlarms = queue.notify_cleared && queue.remembered > 0;
  const expiresSooner = (settings.key_ttl_s ?? Infinity) < (queue.key_ttl_s ?? Infinity);
  const keysLost = forgetsKeys && queue.remembered > 0;
  const owners = settings.owners === undefined ? queue.owners : settings.owners;
  const listed = owners && new Set(owners);
  const takes = (owner) => listed?.has(owner) ?? owner.startsWith(settings.owner_prefix ?? "");
  const losesOwners = queue.owners
    ? !queue.owners.every(takes)
    : listed !== null || !takes(queue.owner_prefix ?? "");
  return [
    drops && excess > 0 && `This deletes the oldest ${counted(excess, "notification")} at once.`,
    keysLost && "The queue forgets what it has reported, so it may report each match again.",
    mayHaveAlarms && (forgetsKeys || !settings.notify_cleared) && "Open alarms will never be reported as cleared.",
    mayHaveAlarms &&
      losesOwners &&
      "Owners who leave get no new alarms from this queue. Their open ones still clear.",
    mayHaveAlarms &&
      !forgetsKeys &&
      expiresSooner &&
      `An open alarm is forgotten, and never cleared, after ${settings.key_ttl_s} s without an event.`,
  ].filter(Boolean);
}

/** Return a sentence for each loss that deleting a queue brings. */
export const lossesOfDeletion = ({ backlog, dead_letters, notify_cleared, remembered }) =>
  [
    backlog + dead_letters > 0 && `This deletes ${counted(backlog + dead_letters, "undelivered notification")}.`,
    notify_cleared && remembered > 0 && "Open alarms will never be reported as cleared.",
  ].filter(Boolean);

/** The same for a subscription, given what is at stake. `change` is "delete", "pause" or "edit". */
export function lossesOfSubscription({ alarms, waiting, is_complete }, change, identity) {
  const when = {
    delete: "",
    pause: ", unless it is resumed before they are due",
    edit: ", unless the new rule matches them too",
  }[change];
  return [
    change === "delete" && alarms > 0 && `This ends ${counted(alarms, "open alarm")}, with a “cleared” message.`,
    change === "edit" && alarms > 0 && `Its open alarms (${integer(alarms)}) end unless the new rule matches too.`,
    waiting > 0 && `This discards its waiting notifications (${integer(waiting)})${when}.`,
    !is_complete && "The queues are too large to check in full. It may have open alarms or waiting notifications.",
    identity.owner !== null &&
      "This account cannot see shared queues. The change may end alarms there, or discard waiting notifications.",
  ].filter(Boolean);
}
