import { fileURLToPath } from "node:url";

import { SMALL_NODE } from "#agent/host/supervision/small-node.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";

const SCRIPT = fileURLToPath(new URL("./watchdog-child.ts", import.meta.url));

/** Keeps the host's lease watchdog running. Idempotent. */
export function runWatchdog(supervisor: Supervisor, workDir: string): void {
  supervisor.run({ command: [...SMALL_NODE, SCRIPT], workDir, service: "watchdog" });
}
