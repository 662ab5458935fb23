// Health, throughput, latency, delivery, the load of each worker and the costliest subscriptions.
// A named tenant sees its own traffic, quotas and subscriptions.

import { poll } from "../api.js";
import {
  badge,
  bar,
  card,
  element,
  emptyState,
  fill,
  heading,
  notice,
  prose,
  select,
  slot,
  tile,
} from "../dom.js";
import {
  NONE,
  bytes,
  capitalised,
  clock,
  counted,
  duration,
  integer,
  milliseconds,
  poolSize,
  rounded,
} from "../format.js";
import { backlogChart, latencyChart, throughputChart } from "../parts/chart.js";
import { expressionSummary } from "../parts/search.js";
import { Table } from "../parts/table.js";
import { Timeline, describeMark } from "../parts/timeline.js";
import { shownName } from "../names.js";
import { subscriptionLink } from "./subscriptions.js";

const REFRESH_MS = 2000;
const RECENT_S = 5;
const CHANGES_SHOWN = 4;
const TONES = { healthy: "good", degraded: "warning", unhealthy: "bad" };
const sum = (values) => values.reduce((total, value) => total + value, 0);

export function overview({ identity, signal }) {
  const timeline = new Timeline();
  const [throughput, latency] = [throughputChart(signal), latencyChart(signal)];
  const [problems, warnings, verdict, tiles] = [slot(), slot(), element("div.row"), element("div.tiles")];
  const details = identity.tenant === "default" ? clusterDetails(timeline) : tenantDetails();
  const delivery = deliveryCard(signal);
  const costliest = new Table([
    ["Subscription", (one) => element("span.clamp", one.expression ? subscriptionLink(one.id) : one.id)],
    ["Owner", (one) => element("span.clamp", shownName(one.owner))],
    ["Expression", (one) => (one.expression ? expressionSummary(one.expression) : NONE), "wide"],
    ["Time per event", (one) => bar(one.share, rounded(one.ns_per_event / 1000, " µs")), "excerpt"],
  ]);
  const span = select(
    { ariaLabel: "Period", onchange: draw },
    { 60: "Last minute", 300: "Last 5 minutes", 900: "Last 15 minutes" },
  );
  span.value = 300;

  function draw() {
    throughput.show(timeline, Number(span.value));
    latency.show(timeline, Number(span.value));
  }

  poll(signal, REFRESH_MS, problems, async () => {
    const { status, health } = await timeline.refresh(signal);
    if (health) {
      const facts = element("span.muted", `${poolSize(status)} · up ${duration(status.uptime_s)}`);
      fill(verdict, badge(TONES[health.verdict], capitalised(health.verdict)), facts);
      fill(
        warnings,
        health.problems.map((problem) => notice(TONES[health.verdict], prose(capitalised(problem)))),
      );
    }
    fill(tiles, headlineFigures(status, timeline));
    details.update(status);
    delivery.update(status.delivery_queues);
    const costly = status.costliest_subscriptions;
    costliest.show(
      costly.map((one) => ({ ...one, share: one.ns_per_event / (costly[0].ns_per_event || 1) })),
      emptyState("Nothing measured", "Subscriptions appear here once their patterns or checks have run."),
    );
    draw();
  });

  return [
    heading("Overview", verdict, span),
    problems,
    warnings,
    tiles,
    element(
      "div.columns",
      card("Throughput", "Events per second", throughput.node),
      card("Latency", "Time to match a request, on a logarithmic scale", latency.node),
    ),
    delivery.node,
    details.node,
    card("Costliest subscriptions", "Time in patterns, comparisons and checks", costliest.node),
  ];
}

function headlineFigures({ counters, subscriptions, generation, memory, segments, durable }, timeline) {
  const rate = (name) => {
    const values = timeline.recent(name, RECENT_S);
    const mean = sum(values) / (values.length || 1);
    return mean < 100 ? rounded(mean) : integer(mean);
  };
  const latest = (name) => milliseconds(timeline.recent(name, RECENT_S).at(-1));
  const size = (...parts) => bytes(sum(parts.flatMap(Object.values)));
  return [
    tile(
      "Events per second",
      rate("events"),
      counters && `${integer(counters.events_matched)} in total, ${integer(counters.events_refused)} refused`,
    ),
    tile("Matches per second", rate("matches"), counters && `${integer(counters.matches)} in total`),
    tile("Median latency", latest("p50_ms"), `99th percentile ${latest("p99_ms")}`),
    tile("Subscriptions", integer(subscriptions), counters && `Index generation ${generation}`),
    memory && tile("Memory", size(memory, segments), `${size(segments)} shared`),
    durable &&
      tile(
        "Last full backup",
        durable.backup_age_s == null ? NONE : duration(durable.backup_age_s),
        backupNote(durable),
      ),
  ];
}

function backupNote({ backup_age_s, backup_failed }) {
  if (backup_failed) return "The latest attempt failed";
  return backup_age_s == null ? "None so far" : "Since it began";
}

function deliveryCard(signal) {
  const [backlog, facts] = [backlogChart(signal), element("dl.facts")];
  const node = card("Delivery", element("a", { href: "#queues" }, "All queues"), facts, backlog.node);
  node.hidden = true;

  function update(totals) {
    node.hidden = !totals?.count;
    if (node.hidden) return;
    const fact = (label, text, isBad) =>
      element("div", element("dt", label), element(isBad ? "dd.toned.bad" : "dd", text));
    fill(
      facts,
      fact("Waiting", `${integer(totals.backlog)} in ${counted(totals.count, "queue")}`),
      fact("Oldest", totals.oldest_age_s == null ? NONE : duration(totals.oldest_age_s)),
      fact("Acknowledged", integer(totals.acknowledged)),
      fact("Suppressed", integer(totals.suppressed)),
      fact("Failed attempts", integer(totals.failed)),
      fact("Dead letters", integer(totals.dead_letters), totals.dead_letters),
      fact("Dropped", integer(totals.dropped), totals.dropped),
      fact("Suspended queues", integer(totals.suspended), totals.suspended),
    );
    backlog.add(totals.backlog);
  }
  return { node, update };
}

function clusterDetails(timeline) {
  const workers = new Table([
    ["Worker", (one) => one.worker],
    ["Shard", (one) => one.shard],
    ["State", (one) => (one.ready ? badge("good", "Ready") : badge("warning", "Starting"))],
    ["Load", (one) => bar(one.load, one.load == null ? NONE : `${integer(100 * one.load)}%`), "wide"],
    ["Events/s", (one) => integer(one.rate), "number optional"],
    ["Restarts", (one) => integer(one.restarts), "number optional"],
  ]);
  const changes = new Table([
    ["Time", (mark) => clock(mark.at_s)],
    ["Change", (mark) => describeMark(mark).text],
  ]);
  let previous;

  function update(status) {
    const withRates = (worker) => {
      const before = previous?.workers.find((one) => one.pid && one.pid === worker.pid);
      if (!before) return worker;
      const perSecond = (name) =>
        Math.max(0, worker[name] - before[name]) / (status.uptime_s - previous.uptime_s);
      return { ...worker, load: Math.min(1, perSecond("busy_us") / 1e6), rate: perSecond("events") };
    };
    workers.show(status.workers.map(withRates));
    changes.show(
      timeline.marks.slice(-CHANGES_SHOWN).reverse(),
      emptyState("No recent changes", "Index swaps, resizes and restarts appear here."),
    );
    previous = status;
  }

  const node = element(
    "div.columns",
    card("Workers", "Load is the share of time spent on batches", workers.node),
    card("Recent changes", "", changes.node),
  );
  node.lastChild.classList.add("narrow");
  return { node, update };
}

function tenantDetails() {
  const table = new Table([
    ["Resource", (one) => capitalised(one.name.replaceAll("_", " "))],
    ["Used", (one) => integer(one.used), "number"],
    ["Quota", (one) => (one.quota == null ? "Unlimited" : integer(one.quota)), "number"],
  ]);
  const update = ({ quotas, usage }) =>
    table.show(Object.entries(quotas).map(([name, quota]) => ({ name, quota, used: usage[name] })));
  return { node: card("Quotas", "", table.node), update };
}
