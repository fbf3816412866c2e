// The heat map with its marks around the ring, the hot slots and the hot keys.

import { byId, element, fill, show } from "./elements.js";
import { dot, nodeAt, overview } from "./model.js";
import { SLOTS, ray } from "./ring.js";
import { sum } from "./units.js";

const FAINT_HEAT = 1000; // as in overview.py

function heatColor(level) {
  const [low, high, part] = level < 0.5 ? ["well", "warm", level] : ["warm", "hot", level - 0.5];
  return level ? `color-mix(in srgb, var(--${high}) ${Math.ceil(200 * part)}%, var(--${low}))` : "";
}

function drawHeat() {
  const { heat } = overview;
  const perCell = SLOTS / heat.length;
  const cells = byId("heat").children;
  if (!cells.length) show("heat", heat.map((_, cell) => element("i", { "data-slot": cell * perCell })));
  // Even traffic looks warm, not hot. The root keeps ordinary slots visible beside a very hot one.
  const scale = Math.max(...heat, (10 * sum(heat)) / heat.length, FAINT_HEAT);
  const levels = heat.map((value) => (value / scale) ** 0.4);
  levels.forEach((level, cell) => (cells[cell].style.background = heatColor(level)));
  let spikes = "";
  for (let cell = 0; cell < heat.length; cell += 4) {
    spikes += ray((cell + 2) * perCell, 124, 124 + 35 * Math.max(...levels.slice(cell, cell + 4)));
  }
  fill(byId("spikes"), { d: spikes });
}

function drawHot(kind, items, note) {
  show(`hot-${kind}`, items.map((item) => {
    const style = { "--share": `${(100 * item.value) / (items[0].value || 1)}%` };
    const button = element("button", { "data-slot": item.slot, title: `${item.name} on ${item.node}`, style });
    button.append(dot(nodeAt(item.node)), element("code", {}, item.name));
    if (kind === "keys") button.append(element("small", {}, item.node));
    button.append(item.label);
    return element("li", {}, button);
  }));
  show(`${kind}-note`, note || (items.length ? "" : "None right now."));
}

export function drawTraffic() {
  drawHeat();
  drawHot("slots", overview.hot_slots, overview.slots_note);
  drawHot("keys", overview.hot_keys, overview.keys_note);
}
