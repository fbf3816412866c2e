// The type, TTL and value of the key in the search field. The nodes are asked only at Enter.

import { byId, element, show } from "./elements.js";
import { lookUp, overview } from "./model.js";

const hint = (text) => show("found", element("small", {}, text));

function row({ database, summary, preview }) {
  const value = preview === null ? [] : [element("div", {}, element("code", {}, preview))];
  return element("div", {}, overview.databases.length ? `db${database}: ${summary}` : summary, ...value);
}

async function read(key) {
  const { rows, error } = await lookUp(key).catch(() => ({ rows: [], error: "The key could not be read." }));
  if (byId("key").value !== key) return;
  if (rows.length) show("found", rows.map(row));
  else hint(error || "There is no such key.");
}

export function listenToLookup() {
  byId("key").addEventListener("input", ({ target }) => hint(target.value ? "Press Enter to read it." : ""));
  byId("key").addEventListener("keydown", ({ key, target }) => {
    if (key === "Enter" && target.value) read(target.value);
  });
}
