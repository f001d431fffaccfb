import { readFile } from "node:fs/promises";
import { Worker } from "node:worker_threads";

import { raceTimeout } from "#agent/lib/timeouts.ts";
import { validateBackup, type BackupValidation } from "./serialization.ts";
import type { Clock } from "#agent/ports/clock.ts";

const WORKER_URL = new URL("./verify-worker.ts", import.meta.url);

const VERIFY_TIMEOUT_MS = 120_000;

/** Backups up to this size are verified on the main thread, which is faster than starting a worker. */
const INLINE_BYTES_MAX = 256 * 1024;

/**
 * Verifies a backup by parsing all of it, as a recovery would. Uses a worker thread for large files, which would block
 * the event loop for tenths of a second. Rejects if the file cannot be read.
 */
export async function verifyBackup(
  path: string,
  bytes: number,
  { clock }: { readonly clock: Clock },
): Promise<BackupValidation> {
  return bytes <= INLINE_BYTES_MAX ? validateBackup(await readFile(path)) : verifyInWorker(path, clock);
}

function verifyInWorker(path: string, clock: Clock): Promise<BackupValidation> {
  const worker = new Worker(WORKER_URL, { workerData: path });
  worker.unref();
  const validation = new Promise<BackupValidation>((resolve, reject) => {
    worker.once("message", resolve);
    worker.once("error", reject);
    worker.once("exit", () => reject(new Error("backup verification exited without a result")));
  });
  return raceTimeout(clock, VERIFY_TIMEOUT_MS, validation, () => {
    throw new Error(`backup verification timed out after ${VERIFY_TIMEOUT_MS / 1000} s`);
  }).finally(() => void worker.terminate());
}
