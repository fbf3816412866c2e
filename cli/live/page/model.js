// What the page knows: the Overview of overview.py, and the Samples of totals.py.

import { element } from "./elements.js";

const TIMEOUT_MS = 10000;
const HOUR = 3600;
const COLORS = ["#3b82f6", "#14b8a6", "#a06cf0", "#ec6aa8", "#84b821", "#22b8e6", "#d9a514", "#6366f1"];
const GOLDEN_ANGLE = 137.5;

export let overview;
export let samples = [];
export let isRestarted = false;
let columns;

const get = (path) => fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS) });

// A dashboard that was started again has another token. Its figures are still open, one level up.
export async function load(name) {
  const response = await get(name);
  isRestarted = response.status === 404;
  return (isRestarted ? await get(`../${name}`) : response).json();
}

// What the databases have under a key's name: the KeyRows of key_lookup.py, or an error.
export async function lookUp(key) {
  const response = await get(`key?${encodeURIComponent(key)}`);
  return response.ok ? response.json() : { rows: [], error: "To read a key, open the URL that shoal dashboard printed." };
}

// The rankings of sizes/display.py, with a summary and errors.
export async function measureSizes() {
  const response = await get("sizes");
  const error = "To measure the keys, open the URL that shoal dashboard printed.";
  return response.ok ? response.json() : { sections: {}, summary: "", errors: [error] };
}

const toSample = (row) => Object.fromEntries(columns.map((name, index) => [name, row[index]]));

// A state repeats the last few samples. The whole hour is needed only if they do not join those that we have.
export async function accept(state) {
  const known = state.samples.findIndex(([time]) => time === samples.at(-1)?.time);
  if (known < 0) {
    const history = await load("history");
    columns = history.columns;
    samples = history.samples.map(toSample);
  } else samples = [...samples, ...state.samples.slice(known + 1).map(toSample)].slice(-HOUR);
  overview = state;
}

export const nodeOf = (id) => overview.nodes.find((node) => node.id === id);
export const nodeAt = (address) => overview.nodes.find((node) => node.address === address);
export const ownerOf = (slot) => overview.nodes.find((node) => node.ranges.some(([a, b]) => a <= slot && slot <= b));

export function colorOf(node) {
  const shard = node?.colour;
  return { "--color": shard == null ? "var(--muted)" : COLORS[shard] ?? `hsl(${(shard * GOLDEN_ANGLE) % 360} 60% 55%)` };
}

export const dot = (node) => element("i", { class: `dot ${node?.role ?? ""}`, style: colorOf(node) });
