// The table of nodes, the databases of each, and the details of one.

import { byId, element, pill, show, term } from "./elements.js";
import { eventItem } from "./events.js";
import { dot, nodeAt, nodeOf, overview } from "./model.js";
import { count, microseconds, rate, size } from "./units.js";

const EVENTS_IN_DETAILS = 6;
const label = (node) => (node.name ? `${node.address} (${node.name})` : node.address);
const COLUMNS = {
  address: { title: "Node", format: (_, node) => element("button", {}, dot(node), label(node)), isText: true },
  role: { title: "Role", format: String, isText: true, class: "wide" },
  state: { title: "State", format: (text, node) => pill(text, node.tone), isText: true },
  slots: { title: "Slots", format: (value) => (value ? count(value) : "–"), class: "wide cluster" },
  keys: { title: "Keys", format: count, class: "wide" },
  ops: { title: "Ops/s", format: rate },
  latency_us: { title: "p99", format: microseconds, class: "wide" },
  cpu_percent: { title: "CPU", format: (value) => `${count(value)}%`, class: "wide" },
  memory: { title: "Memory", format: size },
  lag_bytes: { title: "Lag", format: size, class: "wide" },
  disk: { title: "Last save", format: (text) => text.replace(/ (s|min|h|d)\w+ ago/, " $1 ago"), isText: true, class: "wide" },
};

let sortedBy = null;
let direction = 1;
let opened = null;

// Nodes that are down stay first in any order.
function compare(a, b) {
  if (!sortedBy || a.is_down !== b.is_down) return b.is_down - a.is_down;
  const [x, y] = [a[sortedBy], b[sortedBy]];
  return direction * (COLUMNS[sortedBy].isText ? (x ?? "").localeCompare(y ?? "", "en", { numeric: true }) : x - y);
}

// A click sorts, a second one reverses, and a third one groups by shard again.
function sortBy(name) {
  const first = COLUMNS[name].isText ? 1 : -1;
  if (sortedBy !== name) [sortedBy, direction] = [name, first];
  else if (direction === first) direction = -first;
  else sortedBy = null;
}

function matching() {
  const words = byId("node-filter").value.toLowerCase().split(" ");
  const fits = (node, word) => `${label(node)} ${node.role} ${node.state}`.includes(word)
    || (word.length > 5 && node.id.startsWith(word)); // a shorter one may be a port
  return overview.nodes.filter((node) => words.every((word) => fits(node, word)));
}

function drawTable() {
  const columns = Object.entries(COLUMNS);
  const order = direction > 0 ? "ascending" : "descending";
  const header = ([name, column]) => element(
    "th",
    { class: column.class, "aria-sort": name === sortedBy ? order : null },
    element("button", { "data-sort": name }, column.title),
  );
  const cells = (node) => columns.map(([name, column]) =>
    element("td", { class: column.class }, node[name] === null ? "–" : column.format(node[name], node)));
  const row = (node) => element("tr", { "data-node": node.id, class: node.role }, ...cells(node));
  const focused = document.activeElement.closest("tr")?.dataset.node;
  const nodes = matching();
  show("columns", columns.map(header));
  show("nodes", nodes.sort(compare).map(row));
  show("node-count", nodes.length < overview.nodes.length ? `${nodes.length} of ${overview.nodes.length} nodes match.` : []);
  // The focus follows its node when the order changes.
  [...byId("nodes").rows].find((each) => each.dataset.node === focused)
    ?.querySelector("button").focus({ preventScroll: true });
}

function drawDatabases() {
  const chip = ({ number, slot, keys }) => element(
    "span",
    { class: keys === 0 ? "muted" : "pill plain", title: `Database ${number} moves with slot ${slot}.` },
    element("b", {}, `db${number}`),
    keys === 0 ? "" : ` ${keys === null ? "unknown" : count(keys)}`,
  );
  const item = (address) => element(
    "li",
    {},
    element("span", {}, address ? dot(nodeAt(address)) : "", address ?? "No owner"),
    ...overview.databases.filter((each) => each.node === address).map(chip),
  );
  byId("homes").hidden = !overview.databases.length;
  show("databases", [...new Set(overview.databases.map((each) => each.node))].sort().map(item));
}

function drawDetails() {
  const node = nodeOf(opened);
  if (!node) return byId("details").close();
  const events = overview.events.filter((event) => event.node === node.id && !event.is_detail);
  show("details-title", dot(node), `${label(node)} `, pill(node.role, "plain"), " ", pill(node.state, node.tone));
  show("facts", Object.entries(node.details).map(term));
  show("node-events", events.slice(0, EVENTS_IN_DETAILS).map(eventItem));
}

export function drawNodes() {
  drawTable();
  drawDatabases();
  drawDetails();
}

export function listenToNodes() {
  document.addEventListener("click", (event) => {
    const { node, sort } = event.target.closest("[data-node], [data-sort]")?.dataset ?? {};
    if (node) {
      opened = node;
      drawDetails();
      byId("details").showModal();
    } else if (sort) {
      sortBy(sort);
      drawTable();
    }
  });
  byId("node-filter").addEventListener("input", drawTable);
  byId("close").addEventListener("click", () => byId("details").close());
}
