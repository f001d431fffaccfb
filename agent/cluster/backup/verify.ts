import { readFile } from "node:fs/promises";
import { Worker } from "node:worker_threads";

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
  return new Promise((resolve, reject) => {
    const worker = new Worker(WORKER_URL, { workerData: path });
    worker.unref();
    const done = new AbortController();
    const end = (settle: () => void): void => {
      done.abort();
      void worker.terminate();
      settle();
    };
    worker.once("message", (verdict: BackupValidation) => end(() => resolve(verdict)));
    worker.once("error", (error) => end(() => reject(error)));
    worker.once("exit", () =>
      end(() => reject(new Error("reading the backup back ended without an answer"))),
    );
    clock.sleep(VERIFY_TIMEOUT_MS, done.signal).then(
      () =>
        end(() =>
          reject(new Error(`reading the backup back took longer than ${VERIFY_TIMEOUT_MS / 1000} s`)),
        ),
      () => undefined, // The worker finished before the timeout.
    );
  });
}
