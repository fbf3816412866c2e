import { Queue, Worker } from "bullmq";
import Redis from "ioredis";
import { database, exit, password, produce, report, role, sentinels, tolerate, url } from "./settings.mjs";

const options = { sentinels, name: "mymaster", password, sentinelPassword: password, db: database };
const patient = { maxRetriesPerRequest: null };
const connection = (url ? new Redis(url, patient) : new Redis({ ...options, ...patient })).on("error", tolerate);

if (role === "work") {
  new Worker("jobs", async (job) => report("done", job.data), { connection }).on("error", tolerate);
} else {
  const queue = new Queue("jobs", { connection }).on("error", tolerate);
  if (role === "produce") {
    await produce((number) => queue.add("job", number));
  } else {
    // A job whose fetch was interrupted stays active, and runs again when its lock has expired.
    for (const job of await queue.getJobs(["waiting", "active", "completed"])) report("done", job.data);
    report("finished", 0);
    exit();
  }
}
