import type { Clock } from "#agent/ports/clock.ts";
import type { RunContext } from "#agent/services/commands/command-runner.ts";
import type { Verdict } from "#shared/services/health-state-machine.ts";

/** Runs one health check. A rejection becomes the failure reason. Must finish promptly on abort. */
export type Check = (context: RunContext) => Promise<Verdict>;

const CACHE_TTL_MS = 500;

/** Caches a query's result, so that health checks running within `CACHE_TTL_MS` share one call. */
export function sharedQuery<T>(clock: Clock, query: () => Promise<T>): () => Promise<T> {
  let last: { readonly atMs: number; readonly result: Promise<T> } | null = null;
  return () => {
    const atMs = clock.monotonicMs();
    if (last === null || atMs - last.atMs > CACHE_TTL_MS) last = { atMs, result: query() };
    return last.result;
  };
}

export function pass(output: string): Verdict {
  return { state: "pass", output };
}

export function fail(output: string): Verdict {
  return { state: "fail", output };
}
