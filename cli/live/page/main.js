// Polls the state, and draws the header, the problems and the totals. Each card has a module of its own.

import { drawCharts, listenToCharts } from "./charts.js";
import { byId, element, show, term } from "./elements.js";
import { drawEvents, listenToEvents } from "./events.js";
import { listenToLookup } from "./lookup.js";
import { accept, isRestarted, load, overview } from "./model.js";
import { drawNodes, listenToNodes } from "./nodes.js";
import { drawRing, listenToRing } from "./ring.js";
import { listenToSizes } from "./sizes.js";
import { drawTraffic } from "./traffic.js";
import { clock } from "./units.js";
import { drawWorkload } from "./workload.js";

const POLL_MS = 500;
const TOTALS = ["Nodes up", "Keys", "Clients"]; // the others have charts

let isPaused = false;

const notice = (problem) => element(
  "details",
  {},
  element("summary", {}, problem.summary),
  element("p", {}, problem.evidence.join(" ")),
  element("p", {}, element("b", {}, "What to do: "), problem.advice),
);

function total(name) {
  const gap = overview.gaps[name];
  const remark = gap ? [element("dd", { class: "muted", title: gap }, `* ${gap}`)] : [];
  return element("div", {}, ...term([name, overview.total_texts[name] + (gap ? "*" : "")]), ...remark);
}

function drawState(text, tone) {
  show("state", text);
  byId("state").className = `pill ${tone}`;
  document.title = overview ? `${overview.name}: ${text}` : "Shoal";
}

function draw() {
  document.querySelector("main").hidden = false;
  document.body.classList.toggle("no-cluster", !overview.is_cluster);
  show("name", overview.name);
  show("description", overview.description);
  show("updated", clock(overview.time));
  byId("restarted").hidden = !isRestarted;
  show("problems", overview.problems.map(notice));
  show("cautions", overview.cautions.map(notice));
  show("totals", TOTALS.map(total));
  for (const drawPart of [drawTraffic, drawRing, drawNodes, drawCharts, drawEvents, drawWorkload]) drawPart();
}

function listen() {
  const listeners = [listenToRing, listenToLookup, listenToNodes, listenToCharts, listenToEvents, listenToSizes];
  for (const listenTo of listeners) listenTo();
  byId("pause").addEventListener("click", () => {
    isPaused = !isPaused;
    show("pause", isPaused ? "Resume" : "Pause");
    if (isPaused) drawState("paused", "plain");
  });
}

async function update() {
  const state = await load("state");
  if (!isPaused && state.time !== overview?.time) await accept(state);
}

async function refresh() {
  const before = overview;
  const isConnected = isPaused || (await update().then(() => true, () => false));
  if (overview !== before) draw();
  if (overview && !before) {
    listen();
    requestAnimationFrame(() => setTimeout(() => performance.mark("drawn")));
  }
  if (isPaused) return;
  document.body.classList.toggle("stale", !isConnected);
  if (isConnected) drawState(overview.state, overview.tone);
  else drawState("disconnected", "bad");
}

const poll = () => refresh().finally(() => setTimeout(poll, POLL_MS));
poll();
