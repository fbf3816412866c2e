// ioredis logs in as a shared user and calls a shared function: `node ioredis_shared.mjs cluster PORT...`.

import assert from "node:assert/strict";
import { Cluster } from "ioredis";
import { everyNodeKeys, HOST, ports, run } from "./scenarios.mjs";

const client = new Cluster([{ host: HOST, port: ports[0] }], { redisOptions: { username: "app", password: "secret" } });

await run({
  async "calls the function on every shard"() {
    for (const key of everyNodeKeys) assert.equal(await client.fcall("echo_key", 1, key), key);
  },
});
