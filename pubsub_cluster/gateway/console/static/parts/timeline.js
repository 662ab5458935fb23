// The cluster's recent history, fetched in increments.

import { get } from "../api.js";
import { poolSize } from "../format.js";

const KEPT_S = 900;

export class Timeline {
  points = []; // one for each second
  marks = [];
  until = 0;

  /** Fetch what is new, and return the cluster's status and health. */
  async refresh(signal) {
    const { history, status, health } = await get("console/overview", { since: this.until }, signal);
    const isKept = (second) => second >= history.until - KEPT_S && second < history.since;
    this.points = this.points.filter((point) => isKept(point.second));
    this.marks = [...this.marks.filter((mark) => isKept(mark.at_s)), ...history.marks];
    // A point without values leaves a gap where the cluster was down.
    if (this.points.length && history.since > this.until) this.points.push({ second: this.until });
    const busy = new Map(history.points.map((point) => [point.second, point]));
    for (let second = history.since; second < history.until; second++) {
      this.points.push(busy.get(second) ?? { second, events: 0, matches: 0 });
    }
    this.until = history.until;
    return { status, health };
  }

  /** The known values of a field in the last seconds. */
  recent(name, seconds) {
    return this.points.slice(-seconds).flatMap((point) => point[name] ?? []);
  }
}

/** A mark's label in a chart, its sentence and its colour. */
export function describeMark(mark) {
  if (mark.kind === "resize") {
    return {
      label: `resize ${mark.shards}×${mark.replicas}`,
      text: `Resized to ${poolSize(mark)}`,
      colour: "good",
    };
  }
  if (mark.kind === "restart")
    return { label: "restart", text: `Worker ${mark.worker} restarted`, colour: "bad" };
  return {
    label: `gen ${mark.generation}`,
    text: `Swapped to index generation ${mark.generation}`,
    colour: "muted",
  };
}
