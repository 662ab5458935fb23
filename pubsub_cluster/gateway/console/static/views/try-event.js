// Shows what an event would match, what it would nearly match, and why.

import { latestOnly, send } from "../api.js";
import {
  action,
  badge,
  button,
  card,
  element,
  emptyState,
  field,
  fill,
  form,
  heading,
  notice,
  slot,
} from "../dom.js";
import { counted, indented } from "../format.js";
import { shownName, typedName } from "../names.js";
import { stateBadge } from "../parts/editor.js";
import { isHeldUp, outcomeBadges, outcomeLines } from "../parts/outcomes.js";
import { expressionSummary } from "../parts/search.js";
import { subscriptionLink } from "./subscriptions.js";

const MATCHES_AT_FIRST = 5;
const MISSES_SHOWN = 10;
const OWNERS_MISSES_SHOWN = 50;
const EXPANDED = 2;
const IMPOSSIBLE = 2 ** 40; // the number of misses when no event can match

/** Go to this view with an event. It stays out of the URL, and so out of the browser's history. */
export function openTrial(json, owner = "") {
  Object.assign(sessionStorage, { event: indented(json), owner: shownName(owner), query: "" });
  location.hash = "try";
}

export function tryEvent({ identity, signal }) {
  const event = element("textarea", {
    rows: 18,
    required: true,
    spellcheck: false,
    placeholder: '{"origin": "JFK", "delay": 75}',
  });
  const query = element("input", { placeholder: "Words in the id, owner or expression" });
  const owner = element("input", { placeholder: "An owner's exact name" });
  for (const [name, input] of Object.entries({ event, owner, query })) {
    input.value = sessionStorage.getItem(name) ?? "";
    input.addEventListener("change", () => sessionStorage.setItem(name, input.value));
  }
  const prompt = element(
    "div.card",
    emptyState("No event tried yet", "Paste a JSON object, or pick an event in the live tail."),
  );
  const results = element("div.stack", prompt);

  const run = latestOnly(signal, results, async (latest) => {
    const request = { event: event.value, query: query.value, owner: typedName(owner.value) };
    // The index answers only publishers, and for the whole tenant. Otherwise the scan finds the matches.
    const usesIndex = identity.roles.includes("publisher") && identity.owner === null && !request.owner;
    const [matches, misses, problems] = [slot(), slot(), slot()];
    const progress = element("small.grow", { role: "status" });
    const further = button("Look further", () => scan());
    let found = { misses: [], matches: [], match_count: 0, miss_count: 0, scanned: 0, next: 0 };

    const scan = latestOnly(latest, problems, async (scanning) => {
      fill(problems);
      fill(progress, "Looking…");
      const asked = { ...request, after: found.next };
      const step = await send("POST", "console/nearest", asked, scanning).finally(() => fill(progress));
      found = merged(found, step, request.owner ? OWNERS_MISSES_SHOWN : MISSES_SHOWN);
      const isComplete = found.next === null;
      fill(
        misses,
        found.misses.length
          ? found.misses.map((item, index) => reason(item, index, identity))
          : emptyState("No misses", "None among the subscriptions checked."),
      );
      fill(
        progress,
        `Checked ${isComplete ? "all" : "the first"} ${counted(found.scanned, "subscription")}`,
        request.owner && ` of ${shownName(request.owner)}`,
        found.miss_count > found.misses.length &&
          `; the nearest ${found.misses.length} of ${counted(found.miss_count, "miss", "misses")} are shown`,
      );
      further.hidden = isComplete;
      if (usesIndex) return;
      const page = { count: found.match_count, items: found.matches, next: null };
      const isUnknown = request.owner && isComplete && !found.scanned;
      fill(
        matches,
        isUnknown && notice("warning", `No subscription has exactly the owner “${shownName(request.owner)}”.`),
        matchCard(page, identity, request.owner, !isComplete || request.query !== ""),
      );
    });

    further.hidden = true;
    fill(results, element("div.card", emptyState("", "Matching…")));
    if (usesIndex) {
      const pageAt = (after) => send("POST", "console/matches", { ...request, after }, latest);
      fill(matches, matchCard(await pageAt(0), identity, "", false, pageAt));
    }
    fill(
      results,
      matches,
      card(
        "Nearest misses",
        "Fewest failed conditions first",
        element("div.row", progress, further),
        problems,
        misses,
      ),
    );
    await scan();
  });

  if (event.value) run();
  const submit = element(
    "div.row",
    element("button.primary", "Try"),
    element("small", "Nothing is published and nobody is notified."),
  );
  const inputs = form(
    "form.card.narrow.sticky",
    run,
    field("Event", event),
    field("Owner (optional)", owner, "Shows each rule of this owner, and what its queues would do."),
    field("Limit misses to (optional)", query),
    submit,
  );
  return [heading("Try an event"), element("div.columns.start", inputs, results)];
}

function merged(found, step, missesMax) {
  const byDistance = (one, other) => one.misses - other.misses || other.conditions - one.conditions;
  return {
    misses: [...found.misses, ...step.misses].sort(byDistance).slice(0, missesMax),
    matches: [...found.matches, ...step.matches],
    match_count: found.match_count + step.match_count,
    miss_count: found.miss_count + step.miss_count,
    scanned: found.scanned + step.scanned,
    next: step.next,
  };
}

/** `pageAt` fetches further matches, if the first page has a `next`. */
function matchCard({ count, items, next }, identity, owner, isPartial, pageAt) {
  const rest = items.map((item, index) => reason(item, index, identity));
  const [list, problems] = [element("div.stack", rest.splice(0, owner ? Infinity : MATCHES_AT_FIRST)), slot()];
  const showMore = action(problems, async () => {
    if (!rest.length) {
      const page = await pageAt(next);
      rest.push(...page.items.map((item) => reason(item, EXPANDED, identity)));
      next = page.next;
    }
    list.append(...rest);
    rest.splice(0)[0]?.firstChild.focus();
    fill(more, "Show more").hidden = next === null;
  });
  const more = button(`Show ${rest.length} more`, showMore);
  more.hidden = !rest.length;
  const omitsSome = next === null && items.length < count;
  return card(
    owner ? `Matches of ${shownName(owner)}` : "Matches",
    [counted(count, "subscription"), omitsSome && `; ${items.length} are explained`],
    isPartial && notice("warning", "Only among the subscriptions checked below."),
    count ? [list, more, problems] : emptyState("No matches", "The nearest misses show what would have to change."),
  );
}

function verdict({ misses, state }) {
  if (misses >= IMPOSSIBLE) return badge("warning", "Never matches");
  if (misses) return badge("warning", counted(misses, "condition fails", "conditions fail"));
  return state === "active" ? badge("good", "Match") : badge("neutral", "All conditions hold");
}

function reason(item, index, identity) {
  const lines = element("div.lines", tree(item.lines));
  return element(
    "details.reason",
    { open: index < EXPANDED || (index < MISSES_SHOWN && isHeldUp(item)) },
    element(
      "summary",
      element("strong", shownName(item.id)),
      element("span.muted", shownName(item.owner)),
      verdict(item),
      item.state !== "active" && stateBadge(item),
      outcomeBadges(item, identity),
      expressionSummary(item.expression),
    ),
    outcomeLines(item, identity),
    // Other rules name their values in the lines, so a value that is marked whole would add nothing.
    item.passages.filter(({ pieces }) => item.has_search || pieces.join("") !== pieces[1]).map(passage),
    item.has_search
      ? [
          item.failures.map((text) => element("p.toned.bad", "✗ ", text)),
          element("details", element("summary", element("small", "All conditions")), lines),
        ]
      : lines,
    element("small", subscriptionLink(item.id, "Open in the editor")),
  );
}

function passage({ attribute, pieces }) {
  const text = pieces.map((piece, i) => (i % 2 ? element("mark", piece) : piece));
  return element("p", element("code.muted", attribute), " ", element("bdi", text));
}

/** A line whose wrapped part stays under its text. */
function hanging(selector, indent, ...children) {
  const node = element(selector, children);
  node.style.marginLeft = `${indent.length}ch`;
  return node;
}

/** The lines of `pubsub-cluster explain`, where + marks what holds and - what does not. */
function tree(lines) {
  let holdingDepth = Infinity; // what fails inside a node that holds is not a cause of the miss
  return lines.map((line) => {
    const [, indent, sign, text] = line.match(/^( *)([+-]) (.*)$/s) ?? [];
    if (!sign) return hanging("pre.muted", line.match(/^ */)[0], line.trimStart());
    if (indent.length <= holdingDepth) holdingDepth = sign === "+" ? indent.length : Infinity;
    if (sign === "+") return hanging("pre.good", indent, element("span", "✓ "), text);
    return hanging(indent.length > holdingDepth ? "pre.muted" : "pre.bad", indent, "✗ ", text);
  });
}
