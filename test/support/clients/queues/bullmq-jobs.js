// Runs a worker, or queues one job: bullmq-jobs.js URL [FILE]. The job creates the file.
import { writeFile } from "node:fs/promises";

import { Queue, Worker } from "bullmq";

const [url, file] = process.argv.slice(2);
const options = { connection: { url } };
if (file === undefined) {
  new Worker("bull", ({ data }) => writeFile(data.file, ""), options).on("error", console.error);
} else {
  const queue = new Queue("bull", options);
  await queue.add("touch", { file });
  await queue.close();
}
