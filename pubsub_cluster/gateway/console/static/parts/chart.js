// Line charts of a Timeline, with its marks.

import { element, emptyState } from "../dom.js";
import { clock, compact, integer, milliseconds } from "../format.js";
import uPlot from "../vendor/uplot/uPlot.esm.js";
import { describeMark } from "./timeline.js";

const HEIGHT = 222;
const SPAN_S_MIN = 30;
const BACKLOG_SPAN_S = 900;
const FONT_FAMILY = "Inter, Arial, sans-serif";

const LINEAR = {
  scale: { range: (_, least, most) => [0, 1.1 * most || 1] },
  axis: { size: 44, values: (_, ticks) => ticks.map(compact) },
};
// On a linear scale, one slow batch would flatten all other latencies.
const decade = (value) => Math.floor(Math.log10(value > 0 && value < Infinity ? value : 1));
const LOGARITHMIC = {
  scale: { distr: 3, range: (_, least, most) => [10 ** decade(least), 10 ** (decade(most) + 1)] },
  axis: {
    size: 56,
    splits: (plot, index, least, most) =>
      Array.from({ length: decade(most) - decade(least) + 1 }, (_, i) => least * 10 ** i),
    filter: (_, ticks) => ticks,
    values: (_, ticks) => ticks.map(milliseconds),
  },
};

export const throughputChart = (signal) =>
  new Chart(signal, integer, [{ name: "events", label: "Events/s", colour: "accent", isFilled: true }]);

export const latencyChart = (signal) =>
  new Chart(
    signal,
    milliseconds,
    [
      { name: "p50_ms", label: "Median", colour: "accent" },
      { name: "p99_ms", label: "99th percentile", colour: "warning" },
    ],
    LOGARITHMIC,
  );

/** The cluster keeps no history of backlogs, so this chart has the values since its view was opened. */
export function backlogChart(signal) {
  const line = { name: "backlog", label: "Waiting", colour: "accent", isFilled: true };
  const [chart, points] = [new Chart(signal, integer, [line]), []];
  function add(backlog) {
    const until = Date.now() / 1000;
    points.push({ second: until, backlog });
    while (points[0].second < until - BACKLOG_SPAN_S) points.shift();
    chart.show({ points, marks: [], until }, BACKLOG_SPAN_S);
  }
  return { node: chart.node, add };
}

class Chart {
  #lines;
  #plot;
  #marks = [];
  #colours = themeColours();
  #empty = emptyState("No events in this period", "The chart starts when events are published.");
  node = element("div.chart", { role: "img" });

  constructor(signal, format, lines, y = LINEAR) {
    this.#lines = lines;
    this.#plot = new uPlot(this.#options(format, y), [[], ...lines.map(() => [])], this.node);
    this.#empty.hidden = true;
    this.node.append(this.#empty);
    const observer = new ResizeObserver(() =>
      this.#plot.setSize({ width: this.node.clientWidth, height: HEIGHT }),
    );
    observer.observe(this.node);
    const repaint = () => {
      this.#colours = themeColours();
      this.#plot.redraw();
    };
    addEventListener("themechange", repaint, { signal });
    signal.addEventListener("abort", () => {
      observer.disconnect();
      this.#plot.destroy();
    });
  }

  /** Show at most the last `spanS` seconds. */
  show(timeline, spanS) {
    const points = timeline.points.filter((point) => point.second >= timeline.until - spanS);
    const column = (name) => points.map((point) => point[name] ?? null);
    this.#marks = timeline.marks.filter((mark) => mark.at_s >= timeline.until - spanS);
    this.#plot.setData([column("second"), ...this.#lines.map((line) => column(line.name))]);
    this.#empty.hidden =
      points.some((point) => point.events || "backlog" in point) ||
      this.#marks.some((mark) => mark.kind !== "swap");
    const latest = this.#lines.map((line) => `${line.label}: ${compact(points.at(-1)?.[line.name])}`);
    this.node.ariaLabel = [...latest, ...this.#marks.slice(-10).map((mark) => describeMark(mark).text)].join(
      ". ",
    );
  }

  #options(format, y) {
    const axis = {
      font: `11px ${FONT_FAMILY}`,
      stroke: () => this.#colours.muted,
      grid: { stroke: () => this.#colours.line, width: 1 },
      ticks: { show: false },
    };
    // The legend shows the value under the pointer, or else the latest.
    const legend = (show) => (plot, value, series, index) =>
      show(index == null ? plot.data[series]?.at(-1) : value);
    const series = this.#lines.map(({ label, colour, isFilled }) => ({
      label,
      width: 1.75,
      value: legend(format),
      stroke: () => this.#colours[colour],
      fill: () => (isFilled ? this.#colours[colour].replace(")", ", 0.12)") : null),
      points: { show: false, filter: isolatedPoints, size: 5, fill: () => this.#colours[colour] },
    }));
    return {
      width: 300,
      height: HEIGHT,
      padding: [30, 24, 0, 0],
      cursor: { y: false, drag: { x: false }, sync: { key: "timeline" } },
      legend: { markers: { width: 0, fill: (_, index) => `var(--${this.#lines[index - 1]?.colour})` } },
      scales: {
        x: { range: (plot) => timeRange(plot.data[0]) },
        y: y.scale,
      },
      axes: [
        { ...axis, grid: { show: false }, size: 26, space: 80, values: (_, ticks) => ticks.map(clock) },
        { ...axis, ...y.axis },
      ],
      series: [{ value: legend(clock) }, ...series],
      hooks: { draw: [(plot) => this.#drawMarks(plot)] },
    };
  }

  #drawMarks(plot) {
    const { ctx, bbox } = plot;
    const scale = uPlot.pxRatio;
    const freeUntil = [Infinity, Infinity]; // in each row of labels; swaps have the lower one
    ctx.save();
    Object.assign(ctx, {
      font: `${11 * scale}px ${FONT_FAMILY}`,
      textAlign: "right",
      textBaseline: "top",
      lineWidth: scale,
    });
    for (const mark of this.#marks.toReversed()) {
      const { label, colour } = describeMark(mark);
      const row = mark.kind === "swap" ? 1 : 0;
      const [x, y] = [plot.valToPos(mark.at_s, "x", true), (2 + 13 * row) * scale];
      ctx.strokeStyle = ctx.fillStyle = this.#colours[colour];
      ctx.setLineDash(row ? [3 * scale, 4 * scale] : []);
      ctx.stroke(new Path2D(`M ${x} ${x < freeUntil[row] ? y : bbox.top} V ${bbox.top + bbox.height}`));
      if (x < freeUntil[row]) {
        ctx.fillText(label, x - 4 * scale, y);
        freeUntil[row] = x - ctx.measureText(label).width - 8 * scale;
      }
    }
    ctx.restore();
  }
}

function timeRange(seconds) {
  const end = (seconds.at(-1) ?? Date.now() / 1000) + 1;
  return [Math.min(seconds[0] ?? end, end - SPAN_S_MIN), end];
}

/** The indexes of values without neighbours, which a line would not show. */
function isolatedPoints(plot, series) {
  const values = plot.data[series];
  return [...values.keys()].filter(
    (i) => values[i] != null && values[i - 1] == null && values[i + 1] == null,
  );
}

/** Resolve the style sheet's colours, since a canvas cannot use CSS variables. */
function themeColours() {
  const probe = document.body.appendChild(element("span"));
  const colours = {};
  for (const name of ["accent", "good", "warning", "bad", "muted", "line"]) {
    probe.style.color = `var(--${name})`;
    colours[name] = getComputedStyle(probe).color;
  }
  probe.remove();
  return colours;
}
