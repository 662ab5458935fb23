// The index's hash tables, the tuner's decisions, and controls beside a chart that shows their effect.

import { get, poll, send } from "../api.js";
import { action, badge, bar, button, card, element, emptyState, fill, heading, slot, tile } from "../dom.js";
import { NONE, bytes, capitalised, counted, integer, nanoseconds, rounded } from "../format.js";
import { throughputChart } from "../parts/chart.js";
import { resizeControl, thresholdControl } from "../parts/controls.js";
import { Table } from "../parts/table.js";
import { Timeline } from "../parts/timeline.js";

const REFRESH_MS = 2000;
const CHART_SPAN_S = 300;
const TENANT_ATTRIBUTE = "\x1e\x1ftenant";

export function tuner({ signal }) {
  const timeline = new Timeline();
  const [chart, resize, thresholds] = [throughputChart(signal), resizeControl(), thresholdControl()];
  const [problems, outcome, state, tiles] = [slot(), slot(), element("span"), element("div.tiles")];
  const tables = new Table([
    ["Key", key],
    ["Form", (one) => one.form],
    ["Clauses", (one) => integer(one.clauses), "number"],
    ["Expected", (one) => bar(one.expected_cost / one.scale, nanoseconds(one.expected_cost), "neutral")],
    ["Observed", (one) => bar(one.observed_cost / one.scale, nanoseconds(one.observed_cost))],
  ]);
  const log = new Table([
    ["Generation", (one) => one.generation],
    ["Decision", (one) => badge(one.tone, capitalised(one.kind))],
    ["Subject", (one) => one.subject],
    ["Reason", (one) => one.reason],
  ]);
  let isFrozen = false;
  let loggedHistory;

  const rebuild = action(outcome, async () => {
    await send("POST", "v1/tune", { action: "now" });
    return "Rebuild requested. It will appear in the decision log.";
  });
  const toggleFreeze = action(outcome, async () => {
    await send("POST", "v1/tune", { action: isFrozen ? "thaw" : "freeze" });
    await refreshTuning();
  });
  const freeze = button("Freeze tables", toggleFreeze);

  async function refreshTuning() {
    const tuning = await get("v1/tune", {}, signal);
    const found = tuning.layout.tables ?? [];
    const scale = Math.max(...found.flatMap((one) => [one.expected_cost, one.observed_cost ?? 0]));
    tables.show(
      found.map((one) => ({ ...one, scale })),
      emptyState(
        "No hash tables",
        "The tuner creates one when enough subscriptions test the same attributes.",
      ),
    );
    const history = JSON.stringify(tuning.history);
    if (history !== loggedHistory) {
      log.show(
        tuning.history.toReversed().flatMap(logEntries),
        emptyState("No decisions yet", "Each rebuild is listed here with its reason."),
      );
    }
    loggedHistory = history;
    thresholds.update(tuning.settings, tuning.unused_settings);
    isFrozen = tuning.settings.frozen;
    fill(freeze, isFrozen ? "Thaw tables" : "Freeze tables");
    fill(state, isFrozen ? badge("warning", "Frozen") : badge("good", "Adapting"));
    fill(tiles, headlineFigures(tuning));
  }

  poll(signal, REFRESH_MS, problems, async () => {
    resize.update((await timeline.refresh(signal)).status);
    chart.show(timeline, CHART_SPAN_S);
    await refreshTuning();
  });

  return [
    heading("Tuner", state, freeze, button("Rebuild now", rebuild)),
    problems,
    outcome,
    tiles,
    element(
      "div.columns.start",
      element(
        "div.stack.short",
        card("Throughput", "Events per second", chart.node),
        card("Hash tables", "Cost per event; name/8 is a range in 8 slices", tables.node),
        card("Decision log", "Newest generation first", log.node),
      ),
      element("div.stack.narrow", resize.node, thresholds.node),
    ),
  ];
}

function key({ attributes, slices = [] }) {
  const names = attributes.map((name) => (name === TENANT_ATTRIBUTE ? "(tenant)" : name));
  return element("code", names.map((name, i) => (slices[i] ? `${name}/${slices[i]}` : name)).join(", "));
}

function headlineFigures({ layout, generation, base_rows, delta_rows, sampled_events }) {
  return [
    tile(
      "Index generation",
      integer(generation),
      `${integer(base_rows)} indexed, ${integer(delta_rows)} added since`,
    ),
    tile(
      "Index size",
      layout.size_bytes ? bytes(layout.size_bytes) : NONE,
      counted(layout.table_count ?? 0, "hash table"),
    ),
    tile(
      "Expected cost per event",
      nanoseconds(layout.expected_cost_per_event),
      `${counted(sampled_events, "event")} sampled`,
    ),
    tile(
      "Observed cost per event",
      nanoseconds(layout.observed_cost_per_event),
      `${counted(layout.observed_events ?? 0, "event")} observed`,
    ),
  ];
}

/** One entry for a build, then one for each of its decisions. */
function logEntries({ generation, error, decisions = [], ...build }) {
  if (error) return [{ generation, tone: "bad", kind: "failed", subject: NONE, reason: error.condition }];
  const subject = `${counted(build.subscriptions, "subscription")} in ${rounded(build.seconds, " s")}`;
  const reason = [build.reason, build.tables_chosen_anew && `tables replanned: ${build.tables_chosen_anew}`]
    .filter(Boolean)
    .join("; ");
  return [
    { generation, tone: "good", kind: "rebuilt", subject, reason: capitalised(reason) },
    ...decisions.map(({ kind, attributes, slices, moved, ...figures }) => ({
      generation,
      tone: "neutral",
      kind,
      subject: [
        key({ attributes, slices }),
        " ",
        element("small.nowrap", `${integer(moved)} moved`),
      ],
      reason: decisionReason(figures),
    })),
  ];
}

/** Each decision of the dynamic algorithm compares one figure with one threshold. */
function decisionReason({ reason, power, power_min, benefit, benefit_min, margin, margin_max }) {
  if ((power ?? benefit ?? margin) == null) return capitalised(reason);
  if (power != null) return `It helps ${counted(power, "subscription")}; rp_min is ${rounded(power_min)}`;
  if (benefit != null) return `It held ${counted(benefit, "subscription")}; b_min is ${rounded(benefit_min)}`;
  return `A cluster cost ${rounded(margin)} extra checks per event; bm_max is ${rounded(margin_max)}`;
}
