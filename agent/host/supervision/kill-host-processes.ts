import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { readOwnPidFile } from "./pid-file.ts";
import { identify, isAlive, type ProcessIdentity } from "./process-identity.ts";
import { listPids } from "./process-watch.ts";

const ROUNDS_MAX = 50;
const ROUND_MS = 20;

/**
 * Kills what a stopped trial agent has started, as powering off its host would: the process groups that the pid files
 * in its data directory name, and the processes of its instances that have left their group.
 */
export async function killHostProcesses(dataDir: string): Promise<void> {
  const supervised = await readPidFiles(dataDir);
  for (let round = 0; round < ROUNDS_MAX; round += 1) {
    const alive = [...supervised, ...(await findInstanceProcesses(dataDir))].filter(isAlive);
    if (alive.length === 0) return;
    for (const pid of alive.flatMap((one) => [-one.pid, one.pid])) {
      try {
        process.kill(pid, "SIGKILL");
      } catch {
        // The process has exited, or leads no group.
      }
    }
    await sleep(ROUND_MS);
  }
}

async function readPidFiles(directory: string): Promise<ProcessIdentity[]> {
  const own = await readOwnPidFile(directory).catch(() => null);
  const found = own === null ? [] : [own];
  for (const entry of await readdir(directory, { withFileTypes: true }).catch(() => []))
    if (entry.isDirectory()) found.push(...(await readPidFiles(join(directory, entry.name))));
  return found;
}

async function findInstanceProcesses(dataDir: string): Promise<ProcessIdentity[]> {
  const found: ProcessIdentity[] = [];
  for (const pid of await listPids()) {
    const variables = await readFile(`/proc/${pid}/environ`, "utf8").catch(() => "");
    const identity = `\0${variables}`.includes(`\0MUSTER_INSTANCE=${dataDir}/`) ? identify(pid) : null;
    if (identity !== null) found.push(identity);
  }
  return found;
}
