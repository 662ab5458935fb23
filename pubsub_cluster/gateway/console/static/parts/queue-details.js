// One queue: its settings, its backlog, its suspension and its dead letters.

import { get, latestOnly, poll, repeatableSend } from "../api.js";
import { action, button, element, emptyState, fill, notice, problem, slot } from "../dom.js";
import { NONE, ago, bytes, counted, duration, integer, rounded } from "../format.js";
import { keyParts, shownName } from "../names.js";
import { backlogChart } from "./chart.js";
import { MODES, modeOf } from "./queue-modes.js";
import { digestTime, problemsOf, stateBadge } from "./queue-states.js";
import { Table } from "./table.js";
import { ALARMS, EVENT_COLUMN, NOTIFICATION_COLUMNS, WAITING, queueListing } from "./waiting.js";

const REFRESH_MS = 2000;

export const age = (seconds) => (seconds == null ? NONE : duration(seconds));
export const rate = (value) => (value < 100 ? rounded(Math.round(10 * value) / 10) : integer(value));
export const lastError = ({ last_error }) => [
  last_error.message,
  " ",
  element("small.nowrap", `· ${ago(last_error.at)}`),
];

/** Without `onEdit`, the queue cannot be edited. */
export function queueDetails({ name, isBound, signal, onChange, onEdit }) {
  const backlog = backlogChart(signal);
  const [problems, outcome, troubles, alarms] = [slot(), slot(), slot(), slot()];
  const taken = element("span", "Counting…");
  const [state, facts, count] = [element("span.grow"), element("dl.facts"), element("h3.grow")];
  const title = element("h2", { tabIndex: -1 }, name);
  const cursors = [0]; // of this page of dead letters and those before it
  let shown;

  const sendOnce = repeatableSend();
  /** Return the handler of a button that posts to the queue. */
  const change = (path, body, describe, question) =>
    action(outcome, async () => {
      if (question && !confirm(question())) return;
      const result = await sendOnce("POST", `v1/queues/${encodeURIComponent(name)}/${path}`, body);
      await load();
      onChange();
      title.focus({ preventScroll: true }); // the button may be gone
      return describe(result);
    });
  const replay = (body) =>
    change("replay", body, ({ count }) => `Replayed ${counted(count, "dead letter")}.`);
  const purge = (body, what) =>
    change(
      "purge",
      body,
      ({ count }) => `Purged ${counted(count, "dead letter")}.`,
      () => `Delete ${what} of ${name}? This cannot be undone.`,
    );
  const resuming = (message) =>
    change("resume", undefined, ({ suspended }) => {
      if (!suspended) return message;
      const remedy = isBound ? "Ask an operator of the cluster to resume it." : "Resume it again to end that too.";
      throw problem(`the queue ${name} is still suspended: ${suspended}`, remedy);
    });
  const resume = button("Resume", resuming(`Resumed ${name}.`));
  const retry = button("Try again now", resuming("The waiting notifications are being tried again."));
  const rotate = button(
    "Rotate secret",
    change(
      "rotate-secret",
      undefined,
      ({ secret }) => ["The new secret is shown only now: ", element("code", secret)],
      () => "Replace the webhook’s secret? The present one stops working after a day.",
    ),
  );
  retry.hidden = rotate.hidden = true;
  const forAll = element(
    "div.row",
    button("Replay all", replay({})),
    button("Purge all", purge({}, "all dead letters"), "button.bad"),
  );
  const turn = (move) => () => {
    move();
    load();
  };
  const previous = button(
    "Previous",
    turn(() => cursors.length > 1 && cursors.pop()),
  );
  const next = button(
    "Next",
    turn(() => shown.next > cursors.at(-1) && cursors.push(shown.next)),
  );
  const pager = element("div.row", { hidden: true }, previous, next);
  const letters = new Table([
    ...NOTIFICATION_COLUMNS,
    ["Error", (one) => one.error ?? NONE, "remark"],
    EVENT_COLUMN,
    [
      "Actions",
      ({ sequence }) => [
        button("Replay", replay({ sequences: [sequence] }), "button.small"),
        " ",
        button("Purge", purge({ sequences: [sequence] }, `dead letter ${sequence}`), "button.small.bad"),
      ],
      "number",
    ],
  ]);
  const body = element(
    "div.stack",
    { hidden: true },
    facts,
    backlog.node,
    alarms,
    queueListing(WAITING, name, signal),
    element("div.row", count, forAll),
    element("div.short", letters.node),
    pager,
  );

  const load = latestOnly(signal, problems, async (latest) => {
    const found = await get("console/queue", { name, after: cursors.at(-1) }, latest);
    if (!found.dead_letters.length && cursors.length > 1) {
      cursors.pop();
      return load();
    }
    const { queue } = found;
    fill(state, stateBadge(queue));
    retry.hidden = !(queue.backlog && queue.last_error && ["failing", "full"].includes(queue.state));
    rotate.hidden = !(queue.webhook && onEdit);
    fill(
      facts,
      Object.entries(factsOf(queue, taken)).map(
        ([label, value]) => value && element("div", element("dt", label), element("dd", value)),
      ),
    );
    // These have controls and open events, so they are redrawn only when they change.
    if (JSON.stringify(queue.problems) !== JSON.stringify(shown?.queue.problems)) {
      const trouble = ([code, tone, text]) =>
        notice(tone, element("div.row", element("span.grow", text), code === "suspended" && resume));
      fill(troubles, problemsOf(queue).map(trouble));
    }
    if (queue.notify_cleared !== shown?.queue.notify_cleared)
      fill(alarms, queue.notify_cleared && queueListing(ALARMS, name, signal));
    if (JSON.stringify(found.dead_letters) !== JSON.stringify(shown?.dead_letters))
      letters.show(
        found.dead_letters,
        emptyState("", "Notifications that use up their attempts appear here."),
      );
    fill(count, queue.dead_letters ? counted(queue.dead_letters, "dead letter") : "No dead letters");
    forAll.hidden = !queue.dead_letters;
    previous.ariaDisabled = cursors.length === 1;
    next.ariaDisabled = found.next === null;
    pager.hidden = cursors.length === 1 && found.next === null;
    body.hidden = false;
    backlog.add(queue.backlog);
    shown = found;
    fill(problems);
  });

  const node = element(
    "section.card",
    { ariaLabel: `Queue ${name}` },
    element("div.row", title, state, retry, rotate, onEdit && button("Edit", onEdit)),
    problems,
    troubles,
    outcome,
    body,
  );
  async function focus() {
    await load();
    title.focus({ preventScroll: true });
    node.scrollIntoView({ block: "nearest" });
    poll(signal, REFRESH_MS, null, load);
    // Counting reads the catalogue, so it is not repeated.
    const counts = await get("console/queue-subscriptions", { name }, signal).catch(() => null);
    fill(taken, counts ? subscriptionCount(counts) : NONE);
  }
  return { node, focus };
}

function subscriptionCount({ naming, others, is_complete }) {
  const byOwner = naming > 0 && others > 0 && ` (${integer(others)} without a chosen queue)`;
  return `${is_complete ? "" : "At least "}${integer(naming + others)}${byOwner || ""}`;
}

function factsOf(queue, taken) {
  const others = queue.owner_count > 1 ? ` and ${integer(queue.owner_count - 1)} more` : "";
  const byPrefix = queue.owner_prefix ? `Starting with “${shownName(queue.owner_prefix)}”` : "All";
  const whenFull = queue.on_full === "refuse" ? "Refuses publications" : "Drops the oldest";
  return {
    Tells: MODES[modeOf(queue)].label + (queue.notify_cleared ? ", and when it is cleared" : ""),
    Subscriptions: taken,
    Owners: queue.owner_count ? shownName(queue.first_owner) + others : byPrefix,
    Webhook: queue.webhook?.url,
    Digests: queue.digest_at
      ? `${digestTime(queue.digest_at, "Daily ", "Every ")} ${queue.time_zone}`
      : queue.digest_s > 0 && `After ${duration(queue.digest_s)}`,
    Key: queue.key && `${keyParts(queue.key).map(shownName).join(" + ")}, ${keyLifetime(queue)}`,
    Watches: queue.watch && keyParts(queue.watch).map(shownName).join(", "),
    Cooldown: queue.cooldown_s > 0 && duration(queue.cooldown_s) + (queue.repeat ? ", then repeat" : ""),
    "Reports silence after": queue.silence_s && duration(queue.silence_s),
    "Assumes an outage after": queue.outage_s && duration(queue.outage_s),
    Hold: queue.hold_s !== null && (queue.hold_s ? duration(queue.hold_s) : "Until the cooldown ends"),
    "Pending events":
      (queue.hold_s !== null || queue.pending_bytes > 0) &&
      `${bytes(queue.pending_bytes)} (${integer(queue.reported_early)} reported early)`,
    "Ordered by":
      queue.order_by &&
      `${queue.order_by} (${integer(queue.late)} late, ${integer(queue.without_order)} without it)`,
    "Order kept for": queue.order_ttl_s && duration(queue.order_ttl_s),
    Clock: queue.event_time && "The events’ own",
    Filtered:
      (queue.key || queue.cooldown_s > 0) &&
      ["suppressed", "withdrawn", "without_key", "not_remembered"]
        .map((key) => `${integer(queue[key])} ${key.replace("_", " ")}`)
        .join(", "),
    Attempts: `Up to ${integer(queue.attempts_max)}`,
    "When full": `${whenFull} at ${integer(queue.backlog_max)}`,
    Backlog: `${integer(queue.backlog)} (${integer(queue.leased)} leased, ${bytes(queue.size_bytes)})`,
    "Since the start": ["queued", "acknowledged", "failed"]
      .map((key) => `${integer(queue[key])} ${key}`)
      .join(", "),
    "Last error": queue.last_error && lastError(queue),
  };
}

function keyLifetime(queue) {
  if (queue.key_ttl_s !== null) return `forgotten after ${duration(queue.key_ttl_s)}`;
  if (queue.notify_once && !queue.notify_new) return "remembered while there is room";
  return `forgotten after ${duration(30 * 86_400)}${queue.notify_cleared ? " unless an alarm is open" : ""}`;
}
