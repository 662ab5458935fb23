// The forms that change a running cluster. Each returns its node and an `update` function for fresh state.

import { send } from "../api.js";
import { action, badge, card, element, field, fill, form, slot } from "../dom.js";
import { poolSize } from "../format.js";

const SETTINGS = {
  bm_max: "Checks per event at which a cluster of clauses is redistributed",
  b_min: "Subscriptions needed to keep a table",
  rp_min: "Subscriptions needed to create a table",
  retune_interval_s: "Seconds between rebuilds for new statistics",
  multicast_threshold: "Share of interested members needed for multicast",
};

/** Show the cluster's value when it changes, and otherwise leave what the user has typed. */
function follow(input, value) {
  if (input.dataset.current === String(value)) return;
  if (input.dataset.current !== undefined || input.value === "") input.value = value;
  input.dataset.current = value;
}

/** Send a change. If it is refused, the inputs show the cluster's values again. */
const change = (path, body, ...inputs) =>
  send("POST", path, body).catch((error) => {
    for (const input of inputs) input.value = input.dataset.current ?? "";
    throw error;
  });

export function resizeControl() {
  const count = () => element("input", { type: "number", min: 1, required: true });
  const [shards, replicas, state, outcome] = [count(), count(), element("span", { role: "status" }), slot()];
  const resize = action(outcome, async () => {
    const size = { shards: shards.valueAsNumber, replicas: replicas.valueAsNumber, wait: false };
    update(await change("v1/resize", size, shards, replicas));
  });

  function update(status) {
    const goal = status.resizing ?? status;
    const isSettled = !status.resizing && status.workers.every((worker) => worker.ready);
    const text = isSettled ? poolSize(goal) : `Starting ${poolSize(goal)}…`;
    if (state.textContent !== text) fill(state, badge(isSettled ? "good" : "warning", text));
    follow(shards, goal.shards);
    follow(replicas, goal.replicas);
  }

  const fields = form(
    "form.row.bottom",
    resize,
    field("Shards", shards),
    field("Replicas", replicas),
    element("button.primary", "Resize"),
  );
  const hint = element(
    "small",
    "Shards split the subscriptions and replicas split the events. Matching continues during a resize.",
  );
  return { node: card("Workers", state, fields, hint, outcome), update };
}

export function thresholdControl() {
  const outcome = slot();
  const [inputs, notes] = [new Map(), new Map()];
  const forms = Object.entries(SETTINGS).map(([name, meaning]) => {
    const input = element("input", { id: name, type: "number", step: "any" });
    inputs.set(name, input);
    const apply = action(outcome, async () => {
      const value = input.value === "" ? null : input.valueAsNumber;
      input.form.after(outcome);
      update((await change("v1/tune", { action: "set", name, value }, input)).settings);
      return `Set ${name} to ${value ?? "its default"}.`;
    });
    notes.set(name, element("small", meaning));
    const label = element("label.grow", { htmlFor: name }, element("code", name), notes.get(name));
    return form(
      "form.row.setting",
      apply,
      label,
      input,
      element("button", { ariaLabel: `Set ${name}` }, "Set"),
    );
  });

  function update(settings, unused) {
    for (const [name, input] of inputs) {
      const isSet = settings.set.includes(name);
      input.placeholder = isSet ? "default" : settings[name];
      follow(input, isSet ? settings[name] : "");
      if (unused) fill(notes.get(name), SETTINGS[name], unused[name] ? `. Not in use: ${unused[name]}` : "");
    }
  }

  return { node: card("Thresholds", "Empty means the default", forms, outcome), update };
}
