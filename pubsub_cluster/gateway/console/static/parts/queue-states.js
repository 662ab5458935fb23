// A queue's state and its problems in words.

import { badge, element } from "../dom.js";
import { capitalised, duration } from "../format.js";

/** By the code of the worst problem, or of what a queue without one is doing. */
const STATES = {
  suspended: ["bad", "Suspended"],
  full: ["bad", "Full"],
  failing: ["bad", "Failing"],
  no_consumer: ["warning", "No consumer"],
  overdue: ["warning", "Overdue"],
  digests_filling: ["warning", "Nearly full"],
  dead_letters: ["warning", "Dead letters"],
  keys_missing: ["warning", "Key missing"],
  order_missing: ["warning", "Order missing"],
  mostly_late: ["warning", "Events late"],
  in_outage: ["warning", "Feed down"],
  active: ["good", "Active"],
  empty: ["neutral", "Empty"],
};

export const queueLink = (name) => element("a", { href: `#queues?${new URLSearchParams({ name })}` }, name);

/** Return each problem as [code, tone, sentence]. */
export const problemsOf = ({ problems }) =>
  Object.entries(problems).map(([code, text]) => [code, STATES[code][0], capitalised(text)]);

/** Such as "at 08:00" after `daily`, or "Mon at 08:00" after `weekly`. */
export const digestTime = (at, daily, every) =>
  at.includes(" ") ? every + at.replace(" ", " at ").replace(/^\d/, "month on day $&") : `${daily}at ${at}`;

export function stateBadge({ state, digest_at, digest_s, time_zone, oldest_age_s }) {
  if (state !== "collecting") return badge(...STATES[state]);
  if (!digest_at) return badge("neutral", `Due in ${duration(digest_s - oldest_age_s)}`);
  const isLocal = time_zone === Intl.DateTimeFormat().resolvedOptions().timeZone;
  const time = digestTime(digest_at, "", /^\d/.test(digest_at) ? "each " : "");
  return badge("neutral", `Due ${time}${isLocal ? "" : ` ${time_zone}`}`);
}
