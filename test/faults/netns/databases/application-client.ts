import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

// Requests each application at every address where it has ever started, and prints its name for each success.
// Arguments: DIR NAME…

const INTERVAL_MS = 400;
const TIMEOUT_MS = 1000;
const [directory = "", ...names] = process.argv.slice(2);

async function request(name: string, file: string): Promise<void> {
  const [address] = (await readFile(join(directory, name, file), "utf8")).split(" ");
  const response = await fetch(`http://${address}/`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if ((await response.text()) === name) process.stdout.write(`${name}\n`);
}

for (;;) {
  for (const name of names)
    for (const file of await readdir(join(directory, name)))
      if (file.endsWith(".run")) request(name, file).catch(() => {});
  await sleep(INTERVAL_MS);
}
