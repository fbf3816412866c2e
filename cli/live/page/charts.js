// The history. All charts share one time axis, and the pointer picks the same moment in each.

import { byId, element, shape, show } from "./elements.js";
import { overview, samples } from "./model.js";
import { clock, count, microseconds, percent, rate, short, size } from "./units.js";

const SPANS = { "1 min": 60, "10 min": 600, "1 hour": 3600 };
const MAX_GAP_SECONDS = 10;
const MARKED_EVENTS = ["fail", "failover"];

const named = (label, value, format = String) => (value === null || value === "" ? "" : `${label} ${format(value)}`);

// `total` is the key in the overview's totals. `lines` are fields of a sample, and the first is the main one.
const CHARTS = [
  {
    total: "Commands/s", lines: ["commands"], format: rate, axis: short,
    remark: (at) => named("most time in", at.costliest_command),
  },
  {
    total: "Latency p99", lines: ["latency_us", "slowest_us"], format: microseconds, isLogarithmic: true,
    remark: (at) => `${named("slowest", at.slowest_us, microseconds)} ${named("on", at.slowest_node)}`,
    note: () => overview.latency_note,
  },
  {
    total: "Errors/s", lines: ["errors"], format: rate, axis: short,
    remark: (at) => named("mostly", at.commonest_error),
  },
  { total: "Hit rate", lines: ["hit_percent"], format: percent, top: 100, remark: () => "" },
  { total: "Memory", lines: ["memory"], format: size, step: 1024, remark: (at) => named("keys:", at.keys, count) },
  {
    total: "Evictions/s", lines: ["evictions", "expiries"], format: rate, axis: short,
    remark: (at) => named("expiries/s:", at.expiries, rate),
  },
];

let chosenSpan = null;
let pointed = null; // from 0 at the left to 1 at the right

// Until the user chooses, the span grows with the history.
function currentSpan() {
  const known = samples.at(-1).time - samples[0].time;
  return chosenSpan ?? Object.values(SPANS).find((span) => known <= 2 * span) ?? SPANS["1 hour"];
}

// A round number that is not below `peak`, and whose half is round too.
function roundTop(peak, step = 1000) {
  const unit = step ** Math.floor(Math.log(Math.max(peak, 1)) / Math.log(step));
  return unit * [2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600, step].find((each) => each * unit >= peak);
}

// The labels of the vertical axis, and how high a value is, from 0 to 1.
function scaleOf(chart, shown) {
  const peak = Math.max(...chart.lines.flatMap((field) => shown.map((sample) => sample[field])));
  if (chart.isLogarithmic) {
    const top = 100 ** Math.ceil(Math.log10(Math.max(peak, 100)) / 2);
    return { ticks: [top, Math.sqrt(top), 1], height: (value) => Math.log(Math.max(value, 1)) / Math.log(top) };
  }
  const top = chart.top ?? roundTop(peak, chart.step);
  return { ticks: [top, top / 2, 0], height: (value) => value / top };
}

// Splits the samples where they fail the test, or where time is missing. A line must not bridge either.
function runs(shown, test) {
  const found = [];
  shown.forEach((sample, index) => {
    const before = shown[index - 1];
    if (!test(sample)) return;
    if (before && test(before) && sample.time - before.time < MAX_GAP_SECONDS) found.at(-1).push(sample);
    else found.push([sample]);
  });
  return found;
}

function plot(chart, { shown, x, at }, height) {
  const point = (sample, field) => `${x(sample.time)} ${(100 - 100 * height(sample[field])).toFixed(1)}`;
  const traces = (field) => runs(shown, (sample) => sample[field] !== null).map((run) =>
    ({ run, d: `M${run.map((sample) => point(sample, field)).join("L")}h0` }));
  const [main, second = []] = chart.lines.map(traces);
  const path = (kind, parts) => shape("path", { class: kind, d: parts.join("") });
  const marks = overview.events.filter((event) => MARKED_EVENTS.includes(event.kind) && x(event.time) >= 0);
  return shape(
    "svg",
    { viewBox: "0 0 1000 100", preserveAspectRatio: "none", "aria-hidden": true },
    path("partial", runs(shown, (sample) => sample.is_partial).map((run) =>
      `M${x(run[0].time - 1)} 0V100H${x(run.at(-1).time)}V0z`)),
    path("grid", ["M0 0H1000M0 50H1000M0 100H1000"]),
    path("area", main.map(({ run, d }) => `${d}V100H${x(run[0].time)}z`)),
    path("second", second.map(({ d }) => d)),
    path("line", main.map(({ d }) => d)),
    path("marks", marks.map((event) => `M${x(event.time)} 0V100`)),
    path("cursor", at ? [`M${x(at.time)} 0V100`] : []),
  );
}

function figure(chart, frame) {
  const { shown, at, start, span } = frame;
  const { ticks, height } = scaleOf(chart, shown);
  const past = at?.[chart.lines[0]];
  const value = at ? (past === null ? "–" : chart.format(past)) : overview.totals[chart.total];
  const gap = at ? at.is_partial && "without some nodes" : overview.gaps[chart.total];
  const remark = gap || chart.note?.() || chart.remark(at ?? shown.at(-1));
  const labels = (kind, texts) => element("div", { class: kind }, ...texts.map((text) => element("small", {}, text)));
  return element(
    "figure",
    { "data-chart": chart.total },
    element(
      "figcaption",
      {},
      element("span", {}, chart.total),
      element("b", {}, gap ? `${value}*` : value),
      element("small", { title: remark }, gap ? `* ${remark}` : remark),
    ),
    labels("values", ticks.map((each) => (each ? (chart.axis ?? chart.format)(each).replace(".0", "") : "0"))),
    plot(chart, frame, height),
    labels("times", [0, 0.5, 1].map((part) => clock(start + part * span).slice(0, span > 60 ? 5 : 8))),
  );
}

export function drawCharts() {
  const span = currentSpan();
  const start = samples.at(-1).time - span;
  const shown = samples.filter(({ time }) => start <= time && time <= start + span);
  const distance = ({ time }) => Math.abs(time - start - pointed * span);
  const at = pointed === null ? null : shown.reduce((best, each) => (distance(each) < distance(best) ? each : best));
  const x = (time) => ((1000 * (time - start)) / span).toFixed(1);
  show("charts", CHARTS.map((chart) => figure(chart, { shown, at, start, span, x })));
  show("moment", at ? `at ${clock(at.time)}` : []);
  show("spans", Object.entries(SPANS).map(([title, seconds]) =>
    element("button", { "data-span": seconds, "aria-pressed": seconds === span }, title)));
}

export function listenToCharts() {
  function onPointer(event) {
    const box = event.type === "pointerleave" ? null : event.target.closest("svg")?.getBoundingClientRect();
    pointed = box ? (event.clientX - box.x) / box.width : null;
    drawCharts();
  }
  for (const type of ["pointermove", "pointerleave"]) byId("charts").addEventListener(type, onPointer);
  byId("spans").addEventListener("click", ({ target }) => {
    chosenSpan = Number(target.dataset.span) || chosenSpan;
    drawCharts();
  });
}
