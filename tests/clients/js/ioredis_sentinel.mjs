// ioredis follows a failover: `node ioredis_sentinel.mjs PASSWORD PORT`. It learns the other Sentinels from that one.
import { Redis } from "ioredis";

const [password, port] = process.argv.slice(2);
const first = { host: "127.0.0.1", port: Number(port) };
const options = { name: "mymaster", password, sentinelPassword: password, failoverDetector: true };
const client = new Redis({ sentinels: [first], ...options }).on("error", () => {});
const portOfWriter = async () => (await client.incr("count"), client.stream.remotePort);

const before = await portOfWriter();
await new Redis({ ...first, password }).call("SENTINEL", "FAILOVER", "mymaster");
const after = await portOfWriter();
const sentinels = client.connector.sentinelIterator.sentinels.map((each) => each.port);
process.stdout.write(JSON.stringify({ before, after, sentinels }), () => process.exit(0));
