import type { MemberId } from "#shared/lib/ids.ts";
import { JOB_STEPS_MAX } from "#shared/registry/limits.ts";
import type { JobSpec, StepSpec } from "./job-spec.ts";

export const RESTART_TASK = "agent.restart";
export const RENEW_TASK = "host.renew_processes";
const RESTART_MS_MAX = 120_000;
const RENEW_MS_MAX = 300_000;
const LOCKS = [{ object: "agents/restart" }];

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
    locks: LOCKS,
  };
}

/** Replaces those of a host's own processes that run replaced files, the agent last. */
export function hostRenewalJob({ peer, name }: { readonly peer: MemberId; readonly name: string }): JobSpec {
  const steps = [
    { do: "hosts", work: RENEW_TASK, tasks: [{ peer, params: {} }], timeout_ms: RENEW_MS_MAX },
    {
      do: "hosts",
      work: RESTART_TASK,
      tasks: [{ peer, params: { ifOutdated: true } }],
      timeout_ms: RESTART_MS_MAX,
    },
  ] satisfies StepSpec[];
  return { ops: [{ name: "RESTART_HOST_PROCESSES", params: { node_name: name }, steps }], locks: LOCKS };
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
