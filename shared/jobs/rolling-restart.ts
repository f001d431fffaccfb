import type { MemberId } from "#shared/lib/ids.ts";
import { JOB_STEPS_MAX } from "#shared/registry/limits.ts";
import type { JobSpec } from "./job-spec.ts";

export const RESTART_TASK = "agent.restart";
const RESTART_MS_MAX = 120_000;

/** Restarts one agent at a time, and stops at the first that fails. The leader comes last, so that it changes once. */
export function rollingRestartJob(hosts: readonly MemberId[], leader: MemberId | null): JobSpec {
  const steps = [...new Set(hosts)]
    .toSorted((a, b) => Number(a === leader) - Number(b === leader))
    .map((peer) => ({
      do: "hosts" as const,
      work: RESTART_TASK,
      tasks: [{ peer, params: {} }],
      timeout_ms: RESTART_MS_MAX,
    }));
  const batches = Map.groupBy(steps, (_, index) => Math.floor(index / JOB_STEPS_MAX));
  return {
    ops: [...batches.values()].map((batch) => ({ name: "RESTART_AGENTS", params: {}, steps: batch })),
    locks: [{ object: "agents/restart" }],
  };
}

/** Returns the voters that must return before `host` can restart without costing the quorum. */
export function votersBlockingRestart(
  host: MemberId,
  voters: readonly MemberId[],
  isAlive: (peer: MemberId) => boolean,
): readonly MemberId[] {
  const absent = voters.filter((peer) => peer !== host && !isAlive(peer));
  return !voters.includes(host) || voters.length - absent.length - 1 > voters.length / 2 ? [] : absent;
}
