// Says what a change of a queue's settings would delete, so that the editor can ask first.

import { counted } from "../format.js";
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
  return [
    drops && excess > 0 && `This deletes the oldest ${counted(excess, "notification")} at once.`,
    keysLost && "The queue forgets what it has reported, so it may report each match again.",
    mayHaveAlarms && (forgetsKeys || !settings.notify_cleared) && "Open alarms will never be reported as cleared.",
    mayHaveAlarms &&
      !forgetsKeys &&
      expiresSooner &&
      `An open alarm is forgotten, and never cleared, after ${settings.key_ttl_s} s without an event.`,
  ].filter(Boolean);
}
