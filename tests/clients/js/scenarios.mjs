// Shared helpers: run scenarios in order, and ask the Python test to move slots.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

export const HOST = "127.0.0.1";
export const everyByte = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
export const everyNodeKeys = Array.from({ length: 300 }, (_, number) => `key:${number}`);
export const [mode, ...ports] = process.argv.slice(2).map((word) => Number(word) || word);

// If CERTIFICATES names a folder, cluster clients use TLS and log in as an ACL user.
const folder = process.env.CERTIFICATES;
const read = (name) => readFileSync(`${folder}/${name}`);
export const tls = folder && { ca: read("ca.crt"), cert: read("client.crt"), key: read("client.key") };
export const login = folder && { username: "app", password: "correct-horse" };

const answers = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/** Run each function of `scenarios`, and report each pass; the first failure ends the process. */
export async function run(scenarios) {
  for (const [name, scenario] of Object.entries(scenarios)) {
    try {
      await scenario();
    } catch (error) {
      console.log(`${name} failed:`, error);
      process.exit(1);
    }
    console.log(`passed ${name}`);
  }
  process.exit(0);
}

/** Retry until the reply is not null, because a replica may not have the key yet. */
export async function answered(ask) {
  for (const end = Date.now() + 10_000; Date.now() < end; ) {
    const answer = await ask();
    if (answer !== null) return answer;
  }
  throw new Error("no answer within 10 s");
}

/** Do something while the key's slot is elsewhere, or halfway there. */
export async function whileMoved(how, key, act) {
  await request(`${how} ${key}`);
  try {
    await act();
  } finally {
    await request("home");
  }
}

async function request(line) {
  console.log(line);
  await answers.next();
}
