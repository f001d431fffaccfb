import { fileURLToPath } from "node:url";

import type { Clock } from "#agent/ports/clock.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { startTimer } from "#agent/lib/timeouts.ts";

/** Host facts read once in a child process, as reading takes tenths of a second and spawns processes. */
export interface SlowFacts {
  readonly model: string | null;
  readonly physicalCores: number | null;
  readonly sockets: number | null;
  /** Kind of hypervisor or container; null on plain hardware or when unknown. */
  readonly virtualization: string | null;
}

const CHILD = fileURLToPath(new URL("./slow-child.ts", import.meta.url));

export async function readSlowFacts(clock: Clock, deadlineMs: number): Promise<SlowFacts> {
  const timeout = new AbortController();
  using _timer = startTimer(clock, deadlineMs, () =>
    timeout.abort(new Error(`collecting the host inventory took longer than ${deadlineMs} ms`)),
  );
  return JSON.parse(await runChild(timeout.signal)) as SlowFacts;
}

async function runChild(signal: AbortSignal): Promise<string> {
  try {
    return (await runTool([process.execPath, CHILD], { signal, killSignal: "SIGKILL" })).stdout;
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  }
}
