import { refuseRounded } from "./numbers.js";
import type { Rule } from "./types.js";

const RESULT_ONLY = new Set(["etag", "warnings", "handle", "revision", "set", "state"]);

/** Returns a rule as the gateway takes it, even if it is a result of this client. */
export function sendable(rule: Rule): object {
  refuseRounded("expr", rule.expr);
  refuseRounded("clear_when", rule.clear_when);
  // New metadata may hold any number. That of a result must not lose digits on its way back.
  if ("revision" in rule) refuseRounded("metadata", rule.metadata);
  const fields = Object.fromEntries(Object.entries(rule).filter(([name]) => !RESULT_ONLY.has(name)));
  return { ...fields, ...bound(rule, "valid_from"), ...bound(rule, "valid_until") };
}

/** Sends a time once. If only one of its two forms was edited, both stay, and the gateway refuses them. */
function bound(rule: Rule, name: "valid_from" | "valid_until"): object {
  const [time, text] = [rule[name], rule[`${name}_time`]];
  if (!text) return { [`${name}_time`]: undefined };
  // The text is preferred, because JavaScript rounds the microseconds of times after the year 2255.
  const agree = typeof time === "number" && Math.abs(time / 1000 - Date.parse(text)) < 1.1;
  return agree ? { [name]: text, [`${name}_time`]: undefined } : {};
}
