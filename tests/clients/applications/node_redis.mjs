import { createSentinel } from "redis";
import { database, exit, password, produce, report, role, sentinels, tolerate } from "./settings.mjs";

const client = createSentinel({
  name: "mymaster",
  sentinelRootNodes: sentinels,
  nodeClientOptions: { password, database },
  sentinelClientOptions: { password },
}).on("error", tolerate);
await client.connect();

if (role === "produce") {
  await produce((number) => client.multi().lPush("waiting", String(number)).incr("count").exec());
} else if (role === "work") {
  for (;;) {
    const number = await client.blMove("waiting", "taken", "RIGHT", "LEFT", 1).catch(tolerate);
    if (number) report("done", number);
  }
} else {
  const lists = await client.multi().lRange("waiting", 0, -1).lRange("taken", 0, -1).exec();
  for (const number of lists.flat()) report("done", number);
  report("finished", 0);
  exit();
}
