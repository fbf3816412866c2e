// Runs one application on several entries, and prints what each of its instances sees of the others.
// Each application imports only its own libraries, because loading them is most of its CPU time.
import { once } from "node:events";
import { createServer } from "node:http";

const [application, ...urls] = process.argv.slice(2);

async function countSockets(adapterName) {
  const { [adapterName]: adapter } = await import("@socket.io/redis-adapter");
  const { createClient } = await import("redis");
  const { Server } = await import("socket.io");
  const { io: connect } = await import("socket.io-client");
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
  const { Queue, Worker } = await import("bullmq");
  const { default: Redis } = await import("ioredis");
  const options = urls.map((url) => ({ connection: new Redis(url, { maxRetriesPerRequest: null }) }));
  await Promise.all(options.map((each) => new Worker("jobs", async () => {}, each).waitUntilReady()));
  return Promise.all(options.map(async (each) => (await new Queue("jobs", each).getWorkers()).length));
}

const applications = {
  "socket.io": () => countSockets("createAdapter"),
  "sharded socket.io": () => countSockets("createShardedAdapter"),
  BullMQ: countWorkers,
};
process.stdout.write(JSON.stringify(await applications[application]()), () => process.exit());
