// Numbers, times and JSON as text.

const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const ROUNDED = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
export const NONE = "–";

export const integer = (value) => (value == null ? NONE : Math.round(value).toLocaleString("en"));
export const compact = (value) => (value == null ? NONE : COMPACT.format(value));
export const rounded = (value, unit = "") => (value == null ? NONE : ROUNDED.format(value) + unit);
export const milliseconds = (value) => (value >= 1000 ? rounded(value / 1000, " s") : rounded(value, " ms"));
export const nanoseconds = (value) => rounded(value, " ns");
export const counted = (count, one, many = `${one}s`) => `${integer(count)} ${count === 1 ? one : many}`;
export const capitalised = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const clock = (seconds) =>
  seconds == null ? NONE : new Date(1000 * seconds).toLocaleTimeString("en-GB");
export const poolSize = ({ shards, replicas }) =>
  `${counted(shards, "shard")} × ${counted(replicas, "replica")}`;

export function bytes(count) {
  const power = Math.min(3, Math.floor(Math.log2(count || 1) / 10));
  return rounded(count / 1024 ** power, [" B", " KiB", " MiB", " GiB"][power]);
}

export function duration(seconds) {
  if (seconds < 120) return `${integer(Math.max(0, seconds))} s`;
  if (seconds < 7200) return `${integer(seconds / 60)} min`;
  return seconds < 172_800 ? `${integer(seconds / 3600)} h` : `${integer(seconds / 86_400)} days`;
}

export const ago = (microseconds) => `${duration(Date.now() / 1e3 - microseconds / 1e6)} ago`;

/** Return the values of an event as lists of text, by dotted name. Numbers keep all their digits. */
export function valuesByName(json) {
  const values = new Map();
  const quoted = json.replace(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g, (token) =>
    token[0] === '"' ? token : `"${token}"`,
  );
  const visit = (value, name) => {
    if (Array.isArray(value)) value.forEach((one) => visit(one, name));
    else if (value !== null && typeof value === "object")
      for (const [key, one] of Object.entries(value)) visit(one, name ? `${name}.${key}` : key);
    else if (value !== null) values.set(name, [...(values.get(name) ?? []), String(value)]);
  };
  try {
    visit(JSON.parse(quoted), "");
  } catch {
    // A truncated event has no columns.
  }
  return values;
}

/** Indent JSON without parsing it, which would round large integers. */
export function indented(json) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(depth)}`;
  return json.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth += 1;
      return token + newline();
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return newline() + token;
    }
    if (token === ",") return token + newline();
    return token === ":" ? ": " : token.trim();
  });
}
