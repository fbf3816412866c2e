// The history. All charts share one time axis, and the pointer picks the same moment in each.

import { byId, element, fill, shape, show } from "./elements.js";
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
let frame; // what is drawn, so that a move of the pointer need not plot the whole hour again
let pointed = null;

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

function plot(chart, { shown, x }, height) {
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
  );
}

// A pixel can cover many seconds. The peak among them is what the user points at.
function pointedSample() {
  if (!pointed) return null;
  const { shown, start, span } = frame;
  const distance = ({ time }) => Math.abs(time - start - pointed.part * span);
  const best = (list, score) => list.reduce((a, b) => (score(b) > score(a) ? b : a));
  const near = shown.filter((sample) => distance(sample) < span / 200);
  if (!near.length) return best(shown, (sample) => -distance(sample));
  return best(near, (sample) => Math.max(...pointed.chart.lines.map((field) => sample[field])));
}

function figure({ chart, ticks, picture }, at) {
  const { shown, start, span, x } = frame;
  const cursor = shape("path", { class: "cursor", d: at ? `M${x(at.time)} 0V100` : "" });
  const past = at?.[chart.lines[0]];
  const value = at ? (past === null ? "–" : chart.format(past)) : overview.total_texts[chart.total];
  const gap = at ? at.is_partial && "without some nodes" : overview.gaps[chart.total];
  const remark = gap || chart.remark(at ?? shown.at(-1));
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
    fill(picture.cloneNode(true), {}, [cursor]),
    labels("times", [0, 0.5, 1].map((part) => clock(start + part * span).slice(0, span > 60 ? 5 : 8))),
  );
}

function drawFigures() {
  const at = pointedSample();
  show("charts", frame.plots.map((each) => figure(each, at)));
  show("moment", at ? `at ${clock(at.time)}` : []);
}

export function drawCharts() {
  const span = currentSpan();
  const start = samples.at(-1).time - span;
  const shown = samples.filter(({ time }) => start <= time && time <= samples.at(-1).time);
  frame = { shown, start, span, x: (time) => ((1000 * (time - start)) / span).toFixed(1) };
  frame.plots = CHARTS.map((chart) => {
    const { ticks, height } = scaleOf(chart, shown);
    return { chart, ticks, picture: plot(chart, frame, height) };
  });
  drawFigures();
  show("latency-note", overview.latency_note && `Latency: ${overview.latency_note}`);
  show("spans", Object.entries(SPANS).map(([title, seconds]) =>
    element("button", { "data-span": seconds, "aria-pressed": seconds === span }, title)));
}

export function listenToCharts() {
  function onPointer(event) {
    const box = event.target.closest("svg")?.getBoundingClientRect();
    const chart = CHARTS.find(({ total }) => total === event.target.closest("figure")?.dataset.chart);
    pointed = box ? { chart, part: (event.clientX - box.x) / box.width } : null;
    drawFigures();
  }
  for (const type of ["pointermove", "pointerleave"]) byId("charts").addEventListener(type, onPointer);
  byId("spans").addEventListener("click", ({ target }) => {
    chosenSpan = Number(target.dataset.span) || chosenSpan;
    drawCharts();
  });
}
