// The list of events.

import { byId, element, pill, show } from "./elements.js";
import { colorOf, nodeAt, overview } from "./model.js";
import { day, moment } from "./units.js";

// Underlines each node's address in the color of its shard.
const withColors = (text) => text.split(/(\S+:\d+)/).map((part) => {
  const node = nodeAt(part);
  return node ? element("u", { style: colorOf(node) }, part) : part;
});

export const eventItem = (event) => element(
  "li",
  { class: `event ${event.kind}`, title: `${day(event.time)}, seen by ${event.seen_by.join(", ")}` },
  element("time", {}, moment(event.time)),
  pill(event.kind, event.tone),
  element("p", {}, ...withColors(event.text), " ", element("small", {}, event.remark)),
);

// A filter searches the votes too.
export function drawEvents() {
  const wanted = byId("filter").value.toLowerCase();
  const matches = (event) =>
    wanted ? `${event.kind} ${event.text}`.toLowerCase().includes(wanted) : byId("votes").checked || !event.is_detail;
  show("events", overview.events.filter(matches).map(eventItem));
}

export function listenToEvents() {
  for (const id of ["filter", "votes"]) byId(id).addEventListener("input", drawEvents);
}
