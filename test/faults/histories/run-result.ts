import { appendFile, mkdir } from "node:fs/promises";
import { dirname } from "node:path";

/** Result of one fault-injection run, stored as a JSON line. Tools read it, so fields may only be added. */
export interface RunResult {
  /** Short description of the injected faults. */
  readonly scenario: string;
  /** Seed of the clients' random choices, or null if the run uses no randomness. */
  readonly seed: number | null;
  /** Number of writes that succeeded. */
  readonly acknowledged: number;
  /** Number of writes rejected without effect for lack of a quorum. */
  readonly refused: number;
  /** Number of writes whose outcome is unknown to the client. */
  readonly unknown: number;
  /** Acknowledged writes that are missing afterwards. */
  readonly lost: number;
  /** Writes that took effect more than once. */
  readonly doubled: number;
  /** Longest period in which clients attempted writes but none was acknowledged. */
  readonly unavailable_ms: number;
  /** Free-form details, such as the number of agents and operations, or the checker's findings. */
  readonly notes: string;
}

/** Adds the result to the file that MUSTER_RESULTS names; without it, does nothing. */
export async function appendResult(result: RunResult): Promise<void> {
  const path = process.env["MUSTER_RESULTS"];
  if (path === undefined || path === "") return;
  await mkdir(dirname(path), { recursive: true });
  // Append the line in one call so that output from parallel test files does not interleave.
  await appendFile(path, `${JSON.stringify(result)}\n`);
}
