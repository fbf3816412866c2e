// Appends each line of its input to a list, with ioredis's default settings, and prints it when that is done.
import { createInterface } from "node:readline";
import Redis from "ioredis";

const client = new Redis(process.argv[2]);
for await (const line of createInterface({ input: process.stdin })) {
  await client.rpush("calls", line);
  console.log(line);
}
client.disconnect();
