// Commands, errors and the slow log.

import { element, show } from "./elements.js";
import { dot, nodeAt, overview } from "./model.js";
import { count, microseconds, moment, percent, rate } from "./units.js";

function drawTable(id, titles, rows, isKnown) {
  const line = (tag, cells) => element("tr", {}, ...cells.map((cell) => element(tag, {}, cell)));
  if (!rows.length) return show(id, element("caption", { class: "muted" }, isKnown ? "None." : "Unknown."));
  show(id, element("tbody", {}, line("th", titles), ...rows.map((cells) => line("td", cells))));
}

const slowItem = (entry) => element(
  "li",
  { class: "slow", title: `${entry.command}\nfrom ${entry.client}` },
  element("time", {}, moment(entry.time)),
  element("b", {}, microseconds(entry.microseconds)),
  element("code", {}, entry.command),
  element("small", {}, dot(nodeAt(entry.node)), entry.node),
);

export function drawWorkload() {
  const { commands, error_replies: errors, slow_log: slow, slow_note: note, totals } = overview;
  drawTable("commands", ["Command", "Calls/s", "Mean", "Share"], commands.map((each) => [
    element("code", {}, each.name), rate(each.rate), microseconds(each.mean_us), percent(100 * each.share),
  ]), totals["Commands/s"] !== null);
  drawTable("errors", ["Code", "Replies", "From"], errors.map((each) => [
    element("code", {}, each.code), count(each.count), element("small", {}, each.nodes),
  ]), totals["Errors/s"] !== null);
  show("slow-log", slow.map(slowItem));
  show("slow-note", note || (slow.length ? [] : "No entries."));
}
