// The largest shards, slots, keys and prefixes. Measuring them loads the nodes, so it waits for a click.

import { byId, element, show } from "./elements.js";
import { dot, measureSizes, nodeAt } from "./model.js";
import { clock, percent } from "./units.js";

const NO_ANSWER = { sections: {}, summary: "", errors: ["The keys could not be measured."] };

const item = (row, greatest) => element(
  "li",
  { class: "ranked", title: row.name, "data-slot": row.slot, style: { "--share": `${(100 * row.share) / greatest}%` } },
  row.node ? dot(nodeAt(row.node)) : "",
  element("code", {}, row.name),
  element("small", {}, row.remark),
  element("b", {}, `${row.size} `, element("small", {}, percent(100 * row.share))),
);

const ranking = ([title, rows]) =>
  element("div", {}, element("h3", {}, title), element("ol", {}, ...rows.map((row) => item(row, rows[0].share || 1))));

async function measure() {
  byId("measure").disabled = true;
  show("sizes-note", "Measuring…");
  const { sections, summary, errors } = await measureSizes().catch(() => NO_ANSWER);
  show("rankings", Object.entries(sections).map(ranking));
  show("sizes-note", [...errors, summary && `As of ${clock(Date.now() / 1000)}: ${summary}`].join(" "));
  byId("measure").disabled = false;
}

export function listenToSizes() {
  byId("measure").addEventListener("click", measure);
}
