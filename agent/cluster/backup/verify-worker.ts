import { readFileSync } from "node:fs";
import { parentPort, workerData } from "node:worker_threads";

import { validateBackup } from "./serialization.ts";

// Entry point of the backup verification worker thread; see verify.ts.

// oxlint-disable-next-line unicorn/require-post-message-target-origin -- a thread's port has no origin; that is for windows.
parentPort?.postMessage(validateBackup(readFileSync(workerData as string)));
