/**
 * Keeps the numbers of a rule as they were written. `JSON.parse` rounds 1234567890123456789 and turns 1.0 into 1,
 * so a rule that is read and sent back would otherwise change.
 */

/** The text of a number, or the texts below an object or array, by key. */
type Spelling = string | Spellings;

interface Spellings {
  members: Map<string, Spelling>;
  /** Of an array. */
  length: number | undefined;
}

/** An enumerable member of expressions and `metadata`, so that `{ ...rule.metadata, seen: true }` copies it. */
const SPELLINGS = Symbol.for("pubsub-cluster.numbers");
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const EXACT_DIGITS_MAX = 15;

type Container = Record<string, unknown> & { [SPELLINGS]?: Spellings };

/** Parses a subscription, or a page of them. */
export function parseRules(text: string): unknown {
  const body = JSON.parse(text) as Container;
  // Most pages have no such number. For the others, a second copy is parsed with these numbers in quotes.
  const marked = text.replace(STRING_OR_NUMBER, (token) => (isChanged(token) ? `"${token}"` : token));
  if (marked.length === text.length) return body;
  const copies = rulesOf(JSON.parse(marked) as Container);
  for (const [index, rule] of rulesOf(body).entries()) {
    for (const name of ["expr", "clear_when", "metadata"]) {
      const [value, found] = [rule[name], spellingOf(rule[name], copies[index]?.[name])];
      if (isContainer(value) && typeof found === "object") value[SPELLINGS] = found;
    }
  }
  return body;
}

/** Like `JSON.stringify`, but a number that `parseRules` read, and that was not edited, gets its text back. */
export function stringifyRules(body: object): string {
  const mark = `number-${Math.random().toString(36).slice(2)}:`;
  const text = withSpellings(body, (value, spelling) => (spelling === undefined ? value : mark + spelling));
  return text.replace(new RegExp(`"${mark}([^"]+)"`, "g"), "$1");
}

/** Throws if a member of a rule has an integer that JavaScript has rounded, and whose text is not known. */
export function refuseRounded(name: string, member: unknown): void {
  if (!isContainer(member)) return;
  withSpellings(member, (value, spelling) => {
    const digits = String(Math.abs(value)).replace(/0+$/, "");
    if (
      spelling === undefined &&
      isUnsafe(value) &&
      /^\d+$/.test(digits) &&
      digits.length > EXACT_DIGITS_MAX
    ) {
      throw new TypeError(
        `\`${name}\` has the integer ${value}, which may have been rounded: the limit is 2^53. ` +
          "Pass the rule as the client returned it, or give its JSON text to `subscriptions.load`.",
      );
    }
    return value;
  });
}

/** Serialises `body`, with each number replaced by the result of `convert`. */
function withSpellings(body: object, convert: (value: number, spelling?: string) => number | string): string {
  const known = new Map<object, Spellings | undefined>();
  return JSON.stringify(body, function (this: object, key: string, value: unknown) {
    const spelling = known.get(this)?.members.get(key);
    if (typeof value === "number") {
      const isUnedited = typeof spelling === "string" && Object.is(Number(spelling), value);
      return convert(value, isUnedited ? spelling : undefined);
    }
    if (isContainer(value)) {
      const found = value[SPELLINGS] ?? (typeof spelling === "object" ? spelling : undefined);
      // Once an element is removed, a position may hold another integer that rounds to the same number.
      const isShortened = Array.isArray(value) && value.length < (found?.length ?? 0);
      known.set(value, isShortened ? undefined : found);
    }
    return value;
  });
}

function spellingOf(value: unknown, marked: unknown): Spelling | undefined {
  if (typeof value === "number") return typeof marked === "string" ? marked : undefined;
  if (!isContainer(value) || !isContainer(marked)) return undefined;
  const members = new Map<string, Spelling>();
  for (const [key, member] of Object.entries(value)) {
    const found = spellingOf(member, marked[key]);
    if (found !== undefined) members.set(key, found);
  }
  return members.size ? { members, length: Array.isArray(value) ? value.length : undefined } : undefined;
}

function rulesOf(body: Container): Container[] {
  return Array.isArray(body.items) ? (body.items as Container[]) : [body];
}

function isChanged(token: string): boolean {
  return !token.startsWith('"') && (String(Number(token)) !== token || isUnsafe(Number(token)));
}

function isUnsafe(value: number): boolean {
  return Math.abs(value) > Number.MAX_SAFE_INTEGER;
}

function isContainer(value: unknown): value is Container {
  return typeof value === "object" && value !== null;
}
