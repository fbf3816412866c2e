// What the JavaScript applications share. They get the URL of a plain port, or else Sentinels.
import { setTimeout as sleep } from "node:timers/promises";

export const role = process.argv[2];
export const url = process.env.URL;
export const sentinels = process.env.SENTINEL_PORTS?.split(" ").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
export const password = process.env.PASSWORD;
export const database = Number(process.env.DATABASE);
export const report = (event, number) => console.log(`${event} ${number}`);
export const exit = () => process.stdout.write("", () => process.exit(0));

// An error that only a cluster sends ends the run.
export function tolerate(error) {
  if (/MOVED|CLUSTERDOWN|CROSSSLOT|NOREPLICAS/.test(String(error))) throw error;
  report("failed", error);
}

export async function produce(enqueue) {
  let isOver = false;
  let isHeld = false;
  process.stdin.on("end", () => (isOver = true)).on("data", (orders) => (isHeld = String(orders).endsWith("h")));
  for (let number = 1; !isOver; number++) {
    if (!isHeld) await enqueue(number).then(() => report("queued", number), tolerate);
    await sleep(1000 * process.env.PAUSE_SECONDS);
  }
  exit();
}
