// The totals of all queues, a list of those that need attention most, and the details or the editor of one.

import { get, latestOnly, pause, poll } from "../api.js";
import { announce, button, element, emptyState, fill, heading, notice, select, slot, tile } from "../dom.js";
import { NONE, counted, integer } from "../format.js";
import { age, lastError, queueDetails, rate } from "../parts/queue-details.js";
import { queueEditor } from "../parts/queue-editor.js";
import { problemsOf, stateBadge } from "../parts/queue-states.js";
import { Table } from "../parts/table.js";
import { mayDiscardEdits } from "../unsaved.js";

const REFRESH_MS = 2000;
const TYPING_PAUSE_MS = 300;
const REST_FACTOR = 10; // listing thousands of queues is work for the coordinator, so it is done less often
const ORDERS = {
  attention: "Problems first",
  backlog: "Largest backlog",
  oldest: "Oldest first",
  name: "By name",
};

export function queues({ identity, params, signal }) {
  const [mayEdit, outcome] = [identity.roles.includes("subscriber"), slot()];
  const [problems, panel, tiles, extent] = [slot(), slot(), element("div.tiles"), element("small.slot")];
  const query = element("input.grow", {
    type: "search",
    ariaLabel: "Search",
    placeholder: "Search queue names",
    oninput: () => load(TYPING_PAUSE_MS),
  });
  const order = select({ ariaLabel: "Order", onchange: () => load() }, ORDERS);
  const table = new Table([
    ["Queue", (one) => button(one.name, () => mayDiscardEdits() && open(one.name), "button.link")],
    ["State", stateBadge],
    ["Backlog", (one) => integer(one.backlog), "number"],
    ["Oldest", (one) => age(one.oldest_age_s), "number optional"],
    ["Consumers", (one) => (one.webhook ? "Webhook" : integer(one.consumers)), "number optional"],
    ["In/s", (one) => rate(one.queued_per_s), "number optional"],
    ["Out/s", (one) => rate(one.acknowledged_per_s), "number optional"],
    ["Dead letters", (one) => alarming(one.dead_letters), "number"],
    ["Dropped", (one) => alarming(one.dropped), "number optional"],
    ["Problems", troubles, "remark optional"],
  ]);
  let nextLoadMs = 0;

  const load = latestOnly(signal, problems, async (latest, delayMs = 0) => {
    nextLoadMs = performance.now() + delayMs + REFRESH_MS;
    await pause(delayMs);
    const startMs = performance.now();
    const { totals, found, items } = await get(
      "console/queues",
      { query: query.value, order: order.value },
      latest,
    );
    nextLoadMs = performance.now() + REST_FACTOR * (performance.now() - startMs);
    fill(tiles, headlineFigures(totals));
    table.refresh(
      items,
      totals.count
        ? emptyState("Nothing found", "No queue has this in its name.")
        : emptyState(
            "No queues yet",
            "A queue keeps notifications until a consumer or a webhook takes them.",
          ),
    );
    fill(extent, found > items.length && `${integer(items.length)} of ${counted(found, "queue")} shown`);
    fill(problems);
  });

  // The panel shows one thing at a time, and each ends the polling of the one before.
  const show = latestOnly(signal, problems, async (latest, make) => {
    fill(outcome);
    const part = await make(latest);
    fill(panel, part?.node);
    return part?.focus();
  });

  function open(name) {
    history.replaceState(null, "", name ? `#queues?${new URLSearchParams({ name })}` : "#queues");
    const onEdit = mayEdit && (() => edit(name));
    const options = { name, isBound: identity.owner !== null, onChange: () => load(), onEdit };
    return show((latest) => (name ? queueDetails({ ...options, signal: latest }) : null));
  }

  function edit(name) {
    return show(async (latest) => {
      const found = name
        ? await get("console/queue-settings", { name }, latest)
        : { stored: null, tag: null };
      const onClose = (result) => (result ? changed(result) : open(name));
      return queueEditor({ ...found, identity, onClose });
    });
  }

  async function changed({ name, secret, isDeleted }) {
    load();
    await open(isDeleted ? null : name);
    const shownOnce = secret && [" Its webhook's secret is shown only now: ", element("code", secret)];
    announce(outcome, notice("good", `${isDeleted ? "Deleted" : "Saved"} ${name}.`, shownOnce || null));
  }

  poll(signal, REFRESH_MS, null, () => performance.now() >= nextLoadMs && load());
  if (params.has("name")) open(params.get("name"));
  const list = element(
    "section.card.short",
    { ariaLabel: "All queues" },
    element("div.row", query, order, extent),
    table.node,
  );
  const create = mayEdit && button("New queue", () => mayDiscardEdits() && edit(null), "button.primary");
  return [heading("Queues", create), problems, tiles, list, outcome, panel];
}

function troubles(queue) {
  const lines = problemsOf(queue).filter(([code]) => code !== "dead_letters"); // they have a column
  const isErrorShown = ["failing", "suspended"].some((code) => code in queue.problems);
  return [
    lines.map(([, tone, text]) => element(`span.clamp.toned.${tone}`, text)),
    queue.last_error && !isErrorShown ? element("span.clamp.muted", lastError(queue)) : !lines.length && NONE,
  ];
}

const alarming = (count) => element(count ? "strong.toned.bad" : "span.muted", integer(count));

function headlineFigures(totals) {
  return [
    tile("Queues", integer(totals.count), `${integer(totals.suspended)} suspended`),
    tile("Backlog", integer(totals.backlog), `${integer(totals.leased)} leased`),
    tile("Oldest notification", age(totals.oldest_age_s), "Not yet acknowledged"),
    tile("Queued per second", rate(totals.queued_per_s), `${rate(totals.acknowledged_per_s)} acknowledged`),
    tile(
      "Dead letters",
      integer(totals.dead_letters),
      `${integer(totals.dropped)} dropped, ${counted(totals.refused, "refusal")}`,
    ),
  ];
}
