// The type, TTL and value of the key in the search field. The nodes are asked only at Enter.

import { byId, element, show } from "./elements.js";
import { lookUp, overview } from "./model.js";
import { clock } from "./units.js";

const hint = (text) => show("found", element("small", {}, text));

function row({ database, summary, preview }) {
  const value = preview === null ? [] : [element("div", {}, element("code", {}, preview))];
  return element("div", {}, overview.databases.length ? `db${database}: ${summary}` : summary, ...value);
}

async function read(key) {
  const { rows, error } = await lookUp(key).catch(() => ({ rows: [], error: "The key could not be read." }));
  if (byId("key").value !== key) return;
  const found = rows.length ? rows.map(row) : element("div", {}, error || "There is no such key.");
  show("found", found, element("small", {}, `As of ${clock(Date.now() / 1000)}. Press Enter to read it again.`));
}

export function listenToLookup() {
  byId("key").addEventListener("input", ({ target }) => hint(target.value ? "Press Enter to read it." : ""));
  byId("key").addEventListener("keydown", ({ key, target }) => {
    if (key === "Enter" && target.value) read(target.value);
  });
}
