// Runs one application on several entries, and prints what each of its instances sees of the others.
import { once } from "node:events";
import { createServer } from "node:http";
import { createAdapter, createShardedAdapter } from "@socket.io/redis-adapter";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";
import { createClient } from "redis";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

const [application, ...urls] = process.argv.slice(2);

async function countSockets(adapter) {
  const servers = [];
  for (const url of urls) {
    const publisher = await createClient({ url }).connect();
    const subscriber = await publisher.duplicate().connect();
    const http = createServer().listen(0, "127.0.0.1");
    await once(http, "listening");
    const server = new Server(http, { adapter: adapter(publisher, subscriber) });
    connect(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
    await once(server, "connection");
    await subscriber.ping(); // the adapter does not await its subscriptions
    servers.push(server);
  }
  return Promise.all(servers.map(async (server) => (await server.fetchSockets()).length));
}

async function countWorkers() {
  const options = urls.map((url) => ({ connection: new Redis(url, { maxRetriesPerRequest: null }) }));
  await Promise.all(options.map((each) => new Worker("jobs", async () => {}, each).waitUntilReady()));
  return Promise.all(options.map(async (each) => (await new Queue("jobs", each).getWorkers()).length));
}

const applications = {
  "socket.io": () => countSockets(createAdapter),
  "sharded socket.io": () => countSockets(createShardedAdapter),
  BullMQ: countWorkers,
};
process.stdout.write(JSON.stringify(await applications[application]()), () => process.exit());
