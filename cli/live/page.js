// Shows the Overview of overview.py. Text from servers only ever becomes text nodes and attribute values.

const SLOTS = 16384;
const POLL_MS = 500;
const TIMEOUT_MS = 10000;
const COLORS = ["#3b82f6", "#14b8a6", "#a06cf0", "#ec6aa8", "#84b821", "#22b8e6", "#d9a514", "#6366f1"];

let overview;
const view = { slot: null, pointed: null, node: null, sortedBy: null, direction: 1, paused: false };

// Elements

const byId = (id) => document.getElementById(id);

function fill(node, { style = {}, ...attributes }, children = []) {
  for (const [name, value] of Object.entries(attributes)) if (value != null) node.setAttribute(name, value);
  for (const [name, value] of Object.entries(style)) node.style.setProperty(name, value);
  node.append(...children);
  return node;
}

const element = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);
const path = (attributes) => fill(document.createElementNS("http://www.w3.org/2000/svg", "path"), attributes);
const show = (id, ...children) => patch(byId(id), element("div", {}, ...children.flat(2)));

// Changes only what differs, so that an update keeps the focus, selected text and open problems.
function patch(target, source) {
  const wanted = [...source.childNodes];
  wanted.forEach((fresh, index) => {
    const old = target.childNodes[index];
    if (!old) target.append(fresh);
    else if (old.isEqualNode(fresh)) return;
    else if (old.nodeName !== fresh.nodeName || old.nodeType === Node.TEXT_NODE) old.replaceWith(fresh);
    else {
      for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
        if (name === "style") old.style.cssText = fresh.style.cssText;
        else if (fresh.hasAttribute(name)) old.setAttribute(name, fresh.getAttribute(name));
        else if (name !== "open") old.removeAttribute(name);
      }
      patch(old, fresh);
    }
  });
  while (target.childNodes.length > wanted.length) target.lastChild.remove();
}

// Values

const count = (value) => String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, ",");
const clock = (seconds) => new Date(seconds * 1000).toTimeString().slice(0, 8);
const sum = (values) => values.reduce((total, value) => total + value, 0);
const nodeOf = (id) => overview.nodes.find((node) => node.id === id);
const ownerOf = (slot) => overview.nodes.find((node) => node.ranges.some(([a, b]) => a <= slot && slot <= b));
const colorOf = (node) => ({ "--color": node?.colour == null ? "var(--muted)" : COLORS[node.colour % COLORS.length] });
const dot = (node) => element("i", { class: `dot ${node?.role ?? ""}`, style: colorOf(node) });
const pill = (text, tone) => element("span", { class: `pill ${tone}` }, text);
const term = ([name, value]) => [element("dt", {}, name), element("dd", {}, value)];

function size(bytes) {
  const power = [3, 2, 1].find((each) => bytes >= 1024 ** each);
  return power ? `${(bytes / 1024 ** power).toFixed(1)} ${" kMG"[power]}B` : `${bytes} B`;
}

const hashTag = (key) => /^[^{]*\{([^}]+)\}/.exec(key)?.[1];

function keySlot(key) {
  let crc = 0;
  for (const byte of new TextEncoder().encode(hashTag(key) ?? key)) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % SLOTS;
}

// The ring. Slot 0 is at the top.

function point(slot, radius) {
  const angle = (2 * Math.PI * slot) / SLOTS;
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
}

const ray = (slot, inner, outer) => `M${point(slot, inner)}L${point(slot, outer)}`;

// Each range has two halves, because one SVG arc cannot be a full circle. Long ranges leave a gap.
function arcs(ranges, radius) {
  const to = (slot) => `A${radius} ${radius} 0 0 1 ${point(slot, radius)}`;
  return ranges.map(([first, last]) => {
    const gap = last - first > 200 ? 20 : -4;
    return `M${point(first + gap, radius)}${to((first + last + 1) / 2)}${to(last + 1 - gap)}`;
  }).join("");
}

function drawRing() {
  const { nodes, moves } = overview;
  const owners = nodes.filter((node) => node.slots);
  show("arcs", owners.map((node) => path({ d: arcs(node.ranges, 108), class: node.tone, style: colorOf(node) })));
  show("moving", moves.map((move) => path({ d: arcs(move.ranges, 88), style: colorOf(nodeOf(move.target)) })));
  show("moves", moves.map((move) => element("li", {}, dot(nodeOf(move.target)), move.text)));
}

function drawChoice() {
  const slot = view.pointed ?? view.slot;
  const perCell = SLOTS / overview.heat.length;
  const center = (above, figure, below) =>
    show("center", element("small", {}, above), element("b", {}, figure), element("small", {}, below));
  byId("heat").querySelector(".chosen")?.classList.remove("chosen");
  fill(byId("needle"), { d: slot === null ? "" : ray(slot + 0.5, 90, 126) });
  if (slot === null) {
    const served = sum(overview.nodes.map((node) => (node.tone === "bad" ? 0 : node.slots)));
    center("Serving", count(served), `of ${count(SLOTS)} slots`);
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

function drawRoute() {
  const key = byId("key").value;
  if (!key) return show("route", element("small", {}, "Keys with the same {tag} share a slot."));
  const owner = ownerOf(keySlot(key));
  const node = owner ? element("button", { "data-node": owner.id }, dot(owner), owner.address) : "no owner";
  show("route", hashTag(key) ? `Tag ${hashTag(key)} → slot ` : "Slot ", element("b", {}, keySlot(key)), " → ", node);
}

// Traffic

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
  const scale = Math.max(...heat, (10 * sum(heat)) / heat.length, 1);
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
    button.append(dot(ownerOf(item.slot)), element("code", {}, item.name), item.label);
    return element("li", {}, button);
  }));
  show(`${kind}-note`, note || (items.length ? "" : "None right now."));
}

// Nodes and events

const COLUMNS = {
  address: { title: "Node", format: (text, node) => element("button", {}, dot(node), text), isText: true },
  role: { title: "Role", format: String, isText: true, class: "wide" },
  state: { title: "State", format: (text, node) => pill(text, node.tone), isText: true },
  slots: { title: "Slots", format: (value) => (value ? count(value) : "–"), class: "wide" },
  keys: { title: "Keys", format: count, class: "wide" },
  ops: { title: "Ops/s", format: count },
  cpu_percent: { title: "CPU", format: (value) => `${count(value)}%`, class: "wide" },
  memory: { title: "Memory", format: size },
  lag_bytes: { title: "Lag", format: size },
};

function compareNodes(a, b) {
  const name = view.sortedBy;
  if (!name) return 0;
  const order = COLUMNS[name].isText ? a[name].localeCompare(b[name], "en", { numeric: true }) : a[name] - b[name];
  return order * view.direction;
}

// A click sorts, a second one reverses, and a third one groups by shard again.
function sortBy(name) {
  const first = COLUMNS[name].isText ? 1 : -1;
  if (view.sortedBy !== name) Object.assign(view, { sortedBy: name, direction: first });
  else if (view.direction === first) view.direction = -first;
  else view.sortedBy = null;
}

function drawNodes() {
  const columns = Object.entries(COLUMNS);
  const order = view.direction > 0 ? "ascending" : "descending";
  const header = ([name, column]) => element(
    "th",
    { class: column.class, "aria-sort": name === view.sortedBy ? order : null },
    element("button", { "data-sort": name }, column.title),
  );
  const cells = (node) => columns.map(([name, column]) =>
    element("td", { class: column.class }, node[name] === null ? "–" : column.format(node[name], node)));
  const row = (node) => element("tr", { "data-node": node.id, class: node.role }, ...cells(node));
  const focused = document.activeElement.closest("tr")?.dataset.node;
  show("columns", columns.map(header));
  show("nodes", [...overview.nodes].sort(compareNodes).map(row));
  // The focus follows its node when the order changes.
  [...byId("nodes").rows].find((each) => each.dataset.node === focused)
    ?.querySelector("button").focus({ preventScroll: true });
}

// Underlines each node's address in the color of its shard.
const withColors = (text) => text.split(/(\S+:\d+)/).map((part) => {
  const node = overview.nodes.find((each) => each.address === part);
  return node ? element("u", { style: colorOf(node) }, part) : part;
});

const eventItem = (event) => element(
  "li",
  { class: "event", title: `${new Date(event.time * 1000).toDateString()}, seen by ${event.seen_by.join(", ")}` },
  element("time", {}, clock(event.time)),
  pill(event.kind, event.tone),
  element("p", {}, ...withColors(event.text), " ", element("small", {}, event.remark)),
);

function drawEvents() {
  const wanted = byId("filter").value.toLowerCase();
  const matches = (event) => `${event.kind} ${event.text}`.toLowerCase().includes(wanted);
  show("events", overview.events.filter(matches).map(eventItem));
}

function drawDetails() {
  const node = nodeOf(view.node);
  if (!node) return byId("details").close();
  show("details-title", dot(node), `${node.address} `, pill(node.role, "plain"), " ", pill(node.state, node.tone));
  show("facts", Object.entries(node.details).map(term));
  show("node-events", overview.events.filter((event) => event.node === node.id).slice(0, 6).map(eventItem));
}

function drawSummary() {
  show("totals", Object.entries(overview.totals).map((total) => element("div", {}, ...term(total))));
  const { ops_history: history } = overview;
  const peak = Math.max(...history, 100);
  const points = history.map((ops, index) => `${(100 * index) / (history.length - 1 || 1)} ${29 - (27 * ops) / peak}`);
  fill(byId("trend"), { d: `M${points.join("L")}H100` });
  fill(byId("area"), { d: `M${points.join("L")}H100V30H0` });
  show("problems", overview.problems.map((problem) => element(
    "details",
    {},
    element("summary", {}, problem.summary),
    element("p", {}, problem.evidence.join(" ")),
    element("p", {}, element("b", {}, "What to do: "), problem.advice),
  )));
}

function drawState(text, tone) {
  show("state", text);
  byId("state").className = `pill ${tone}`;
  document.title = `Shoal: ${text}`;
}

function draw() {
  show("updated", element("span", { class: "wide" }, "Updated "), clock(overview.time));
  drawSummary();
  drawRing();
  drawHeat();
  drawChoice();
  drawRoute();
  drawNodes();
  drawHot("slots", overview.hot_slots, overview.slots_note);
  drawHot("keys", overview.hot_keys, overview.keys_note);
  drawEvents();
  drawDetails();
}

// Input

function slotAt(event) {
  if (!event.target.closest("#ring")) {
    const slot = event.target.closest("[data-slot]")?.dataset.slot;
    if (slot === undefined) return event.target.id === "heat" ? view.pointed : null;
    return Number(slot);
  }
  const box = byId("ring").getBoundingClientRect();
  const [x, y] = [event.clientX - box.x - box.width / 2, event.clientY - box.y - box.height / 2];
  if (Math.hypot(x, y) < box.width / 4) return null;
  return Math.floor((Math.atan2(x, -y) / (2 * Math.PI) + 1) * SLOTS) % SLOTS;
}

function choose(slot) {
  Object.assign(view, { slot, pointed: null });
  drawChoice();
}

function onClick(event) {
  const { node, sort } = event.target.closest("[data-node], [data-sort]")?.dataset ?? {};
  if (node) {
    view.node = node;
    drawDetails();
    byId("details").showModal();
  } else if (sort) {
    sortBy(sort);
    drawNodes();
  } else if (event.target.closest("#ring, #heat, [data-slot]")) choose(slotAt(event));
}

function onKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  const step = { ArrowRight: 1, ArrowUp: 1, ArrowLeft: -1, ArrowDown: -1, PageUp: 512, PageDown: -512 }[event.key];
  if (step && event.target.id === "ring") {
    event.preventDefault();
    choose(((view.slot ?? 0) + step + SLOTS) % SLOTS);
  } else if (event.key === "/" && !event.target.matches("input")) {
    event.preventDefault();
    byId("key").focus();
    byId("key").select();
  } else if (event.key === "Escape") choose(null);
}

function listen() {
  document.addEventListener("click", onClick);
  document.addEventListener("keydown", onKey);
  document.addEventListener("mousemove", (event) => {
    const before = view.pointed;
    view.pointed = slotAt(event);
    if (view.pointed !== before) drawChoice();
  });
  byId("key").addEventListener("input", ({ target }) => {
    choose(target.value ? keySlot(target.value) : null);
    drawRoute();
  });
  byId("filter").addEventListener("input", drawEvents);
  byId("close").addEventListener("click", () => byId("details").close());
  byId("pause").addEventListener("click", () => {
    view.paused = !view.paused;
    show("pause", view.paused ? "Resume" : "Pause");
    if (view.paused) drawState("paused", "plain");
  });
}

async function refresh() {
  const fresh = await fetch("state", { signal: AbortSignal.timeout(TIMEOUT_MS) })
    .then((response) => response.json())
    .catch(() => null);
  if (view.paused) return;
  document.body.classList.toggle("stale", !fresh);
  if (!fresh) return drawState("disconnected", "bad");
  drawState(fresh.state, fresh.tone);
  if (fresh.time === overview?.time) return;
  const isFirst = !overview;
  overview = fresh;
  draw();
  if (isFirst) {
    listen();
    requestAnimationFrame(() => setTimeout(() => performance.mark("drawn")));
  }
}

const poll = () => refresh().finally(() => setTimeout(poll, POLL_MS));
poll();
