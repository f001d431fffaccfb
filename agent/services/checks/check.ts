import type { RunContext } from "#agent/services/commands/command-runner.ts";
import type { Verdict } from "#shared/services/health.ts";

/** Runs one health check. A rejection becomes the failure reason. Must finish promptly on abort. */
export type Check = (context: RunContext) => Promise<Verdict>;

export function pass(output: string): Verdict {
  return { state: "pass", output };
}

export function fail(output: string): Verdict {
  return { state: "fail", output };
}
