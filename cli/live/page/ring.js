// The ring of slots, and the choice of a slot by pointer, arrow keys or key name. Slot 0 is at the top.

import { byId, element, fill, shape, show } from "./elements.js";
import { colorOf, dot, nodeOf, overview, ownerOf } from "./model.js";
import { count, sum } from "./units.js";

export const SLOTS = 16384;

let chosen = null;
let pointed = null;

const hashTag = (key) => /^[^{]*\{([^}]+)\}/.exec(key)?.[1];

function keySlot(key) {
  let crc = 0;
  for (const byte of new TextEncoder().encode(hashTag(key) ?? key)) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % SLOTS;
}

function point(slot, radius) {
  const angle = (2 * Math.PI * slot) / SLOTS;
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
}

export const ray = (slot, inner, outer) => `M${point(slot, inner)}L${point(slot, outer)}`;

// Each range has two halves, because one SVG arc cannot be a full circle. Long ranges leave a gap.
function arcs(ranges, radius) {
  const to = (slot) => `A${radius} ${radius} 0 0 1 ${point(slot, radius)}`;
  return ranges.map(([first, last]) => {
    const gap = last - first > 200 ? 20 : -4;
    return `M${point(first + gap, radius)}${to((first + last + 1) / 2)}${to(last + 1 - gap)}`;
  }).join("");
}

// Only the slots of a node that is down are dashed. Those that are refused because of it are pale.
export function drawRing() {
  const { nodes, plans, moves } = overview;
  const arc = (ranges, radius, node, kind) => shape("path", { d: arcs(ranges, radius), class: kind, style: colorOf(node) });
  const owners = nodes.filter((node) => node.slots).sort((a, b) => a.colour - b.colour);
  show("arcs", owners.map((node) => arc(node.ranges, 108, node, node.is_down ? "lost" : node.tone)));
  show("moving", moves.map((move) => arc(move.ranges, 88, nodeOf(move.target))));
  // One bar is enough: that of the whole plan, if its tool has announced one.
  const bar = (share) => (share === null ? "" : element("progress", { value: share, "aria-label": "Copied" }));
  const item = (mark, text, share) => element("li", {}, mark, element("span", {}, text, bar(share)));
  show(
    "moves",
    plans.map((plan) => item("", plan.text, plan.share)),
    moves.map((move) => item(dot(nodeOf(move.target)), move.text, plans.length ? null : move.share)),
  );
  drawChoice();
  drawRoute();
}

function drawChoice() {
  const slot = pointed ?? chosen;
  const perCell = SLOTS / overview.heat.length;
  const center = (above, figure, below) =>
    show("center", element("small", {}, above), element("b", {}, figure), element("small", {}, below));
  byId("heat").querySelector(".chosen")?.classList.remove("chosen");
  fill(byId("needle"), { d: slot === null ? "" : ray(slot + 0.5, 90, 126) });
  if (slot === null) {
    center("Serving", overview.state === "unreachable" ? "unknown" : count(overview.serving), `of ${count(SLOTS)} slots`);
    show("cell", `CPU time, ${perCell} slots per cell`);
    return;
  }
  const cell = Math.floor(slot / perCell);
  const owner = ownerOf(slot)?.address ?? "no owner";
  const share = (100 * overview.heat[cell]) / (sum(overview.heat) || 1);
  center("Slot", slot, owner);
  show("cell", `Slots ${cell * perCell}-${(cell + 1) * perCell - 1}: ${share.toFixed(1)}% of the CPU time`);
  byId("heat").children[cell].classList.add("chosen");
  fill(byId("ring"), { "aria-valuenow": slot, "aria-valuetext": `Slot ${slot}, ${owner}` });
}

// A whole database has all its keys in its home slot. The page does not know which database has a key.
const usedDatabases = () => overview.databases.filter(({ keys }) => keys !== 0);

function route(label, slot) {
  const owner = ownerOf(slot);
  const node = owner ? element("button", { "data-node": owner.id }, dot(owner), owner.address) : "no owner";
  return element("div", {}, label, element("b", {}, slot), " → ", node);
}

function drawRoute() {
  const key = byId("key").value;
  if (!key) return show("route", element("small", {}, "Keys with the same {tag} share a slot."));
  const homes = usedDatabases().map(({ number, slot }) => route(`In db${number}: Slot `, slot));
  const label = hashTag(key) ? `Tag ${hashTag(key)} → slot ` : "Slot ";
  show("route", homes, route(overview.databases.length ? `In db0: ${label}` : label, keySlot(key)));
}

function slotAt(event) {
  if (!event.target.closest("#ring")) {
    const slot = event.target.closest("[data-slot]")?.dataset.slot;
    if (slot === undefined) return event.target.id === "heat" ? pointed : null;
    return Number(slot);
  }
  const box = byId("ring").getBoundingClientRect();
  const [x, y] = [event.clientX - box.x - box.width / 2, event.clientY - box.y - box.height / 2];
  if (Math.hypot(x, y) < box.width / 4) return null;
  return Math.floor((Math.atan2(x, -y) / (2 * Math.PI) + 1) * SLOTS) % SLOTS;
}

function choose(slot) {
  [chosen, pointed] = [slot, null];
  drawChoice();
}

function onKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  const step = { ArrowRight: 1, ArrowUp: 1, ArrowLeft: -1, ArrowDown: -1, PageUp: 512, PageDown: -512 }[event.key];
  if (step && event.target.id === "ring") {
    event.preventDefault();
    choose(((chosen ?? 0) + step + SLOTS) % SLOTS);
  } else if (event.key === "/" && !event.target.matches("input")) {
    event.preventDefault();
    byId("key").focus();
    byId("key").select();
  } else if (event.key === "Escape") choose(null);
}

export function listenToRing() {
  document.addEventListener("keydown", onKey);
  document.addEventListener("click", (event) => {
    if (event.target.closest("#ring, #heat, [data-slot]")) choose(slotAt(event));
  });
  document.addEventListener("mousemove", (event) => {
    const before = pointed;
    pointed = slotAt(event);
    if (pointed !== before) drawChoice();
  });
  byId("key").addEventListener("input", ({ target }) => {
    choose(target.value ? (usedDatabases()[0]?.slot ?? keySlot(target.value)) : null);
    drawRoute();
  });
}
