// node cluster_writer.mjs ioredis|node-redis PORT HOST: sets each key on standard input, with default options.
// Prints one line for each: OK, or the error.
import { createInterface } from "node:readline";

const [library, port, host] = process.argv.slice(2);
const ignore = () => {}; // without a listener, a lost connection would end the process

async function connect() {
  if (library === "ioredis") {
    const { Cluster } = await import("ioredis");
    // The one option, as in docs/guides/compose.md: ioredis 6.0 stops reconnecting for good if an old
    // connection ends while it looks up its seed's name.
    const dnsLookup = (name, callback) => callback(null, name);
    return new Cluster([{ host, port: Number(port) }], { dnsLookup }).on("error", ignore);
  }
  const { createCluster } = await import("redis");
  return createCluster({ rootNodes: [{ url: `redis://${host}:${port}` }] }).on("error", ignore).connect();
}

const cluster = await connect();
for await (const key of createInterface({ input: process.stdin })) {
  console.log(await cluster.set(key, key).catch((error) => `${error.constructor.name}: ${error.message}`));
}
