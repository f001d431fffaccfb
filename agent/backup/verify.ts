import { readFile } from "node:fs/promises";
import { Worker } from "node:worker_threads";

import { judgeBackup, type Verdict } from "./form.ts";
import type { Clock } from "#agent/ports/clock.ts";

const WORKER = new URL("./verify-worker.ts", import.meta.url);

const VERIFY_MS_MAX = 120_000;

/** Backups up to this size are verified on the main thread, which is faster than starting a worker. */
const AT_ONCE_BYTES_MAX = 256 * 1024;

/**
 * Verifies a backup by parsing all of it, as a recovery would. Uses a worker thread for large files, which would block
 * the event loop for tenths of a second. Rejects if the file cannot be read.
 */
export async function verifyBackup(
  path: string,
  bytes: number,
  { clock }: { readonly clock: Clock },
): Promise<Verdict> {
  return bytes <= AT_ONCE_BYTES_MAX ? judgeBackup(await readFile(path)) : inThread(path, clock);
}

function inThread(path: string, clock: Clock): Promise<Verdict> {
  return new Promise((resolve, reject) => {
    const worker = new Worker(WORKER, { workerData: path });
    worker.unref();
    const done = new AbortController();
    const end = (settle: () => void): void => {
      done.abort();
      void worker.terminate();
      settle();
    };
    worker.once("message", (verdict: Verdict) => end(() => resolve(verdict)));
    worker.once("error", (error) => end(() => reject(error)));
    worker.once("exit", () =>
      end(() => reject(new Error("reading the backup back ended without an answer"))),
    );
    clock.sleep(VERIFY_MS_MAX, done.signal).then(
      () =>
        end(() => reject(new Error(`reading the backup back took longer than ${VERIFY_MS_MAX / 1000} s`))),
      () => undefined, // The worker finished before the timeout.
    );
  });
}
