import { raceAbort } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { RESTART_TASK, votersBlockingRestart } from "#shared/jobs/rolling-restart.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

const POLL_MS = 200;
/** How long to wait for absent voters. The previous host of the job may not be connected to this one yet. */
const VOTERS_MS_MAX = 5000;

interface Deps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state" | "status" | "readBarrier">;
  /** Resolves if the host responds and has applied the log up to `index`. Gossip may not show a recent failure. */
  readonly probe: (host: MemberId, index: number) => Promise<unknown>;
  readonly clock: Clock;
  readonly requestRestart: (job: number) => void;
  /** Whether the agent runs replaced files, which only a new process cures. */
  readonly isOutdated: () => Promise<boolean>;
  readonly requestNewProcess: () => void;
}

/**
 * The task runs twice: it requests the restart, and completes in the agent that was `restartedFor` its job, or
 * with `ifOutdated`, in one that is not outdated.
 */
export function agentRestartHandler(
  deps: Deps,
  { restartedFor }: { readonly restartedFor: number | null },
): TaskHandler {
  const { registry, clock } = deps;
  return {
    name: RESTART_TASK,
    execute: async ({ job, params, signal }) => {
      // Catching up also cancels a task that only reappeared while the log was replayed.
      while ((await registry.readBarrier({ timeoutMs: VOTERS_MS_MAX, signal }).catch(() => null)) === null)
        await clock.sleep(POLL_MS, signal);
      const isForUpdate = params["ifOutdated"] === true;
      if (isForUpdate ? !(await deps.isOutdated()) : job === restartedFor) return null;
      await untilQuorumIsSafe(deps, signal);
      signal.throwIfAborted();
      if (isForUpdate) deps.requestNewProcess();
      else deps.requestRestart(job);
      return raceAbort(new Promise(() => {}), signal);
    },
  };
}

async function untilQuorumIsSafe({ self, registry, probe, clock }: Deps, signal: AbortSignal): Promise<void> {
  const endMs = clock.monotonicMs() + VOTERS_MS_MAX;
  for (;;) {
    const {
      config: { voters },
      applied,
    } = registry.status();
    const probes = await Promise.allSettled(voters.map((peer) => probe(peer, applied)));
    const absent = votersBlockingRestart(
      self,
      voters,
      (peer) => probes[voters.indexOf(peer)]?.status === "fulfilled",
    );
    if (absent.length === 0) return;
    if (clock.monotonicMs() >= endMs)
      throw new AppError("change_refused", {
        what: `restart the agent on ${nameOf(registry.state, self)}`,
        reason: `the cluster would lose its quorum; bring back ${formatNameList(absent.map((peer) => nameOf(registry.state, peer)))} first`,
      });
    await clock.sleep(POLL_MS, signal);
  }
}
