import type { Clock } from "#agent/ports/clock.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { RENEW_TASK } from "#shared/jobs/rolling-restart.ts";
import { HOST_PROCESSES, type HostProcess, type OutdatedProcess } from "#shared/model/replaced-files.ts";

const POLL_MS = 100;
/** A proxy allows its successor a minute. */
const RENEWAL_MS_MAX = 70_000;

/** One of the host's processes that can be replaced while it serves. */
export interface RenewableProcess {
  readonly key: Exclude<HostProcess, "agent">;
  /** Returns the process that takes new work, or null while there is none. */
  pid(): Promise<number | null>;
  /** Begins to replace the process. */
  renew(): void | Promise<void>;
}

interface Deps {
  readonly clock: Clock;
  readonly processes: readonly RenewableProcess[];
  readonly scanNow: () => Promise<readonly OutdatedProcess[]>;
}

/** Replaces the host's load balancer, database proxy and lease watchdog, as far as they run replaced files. */
export function renewalHandler({ clock, processes, scanNow }: Deps): TaskHandler {
  return {
    name: RENEW_TASK,
    execute: async ({ signal, appendLog }) => {
      const outdated = new Set((await scanNow()).map(({ key }) => key));
      for (const one of processes.filter(({ key }) => outdated.has(key))) {
        const [name, former] = [HOST_PROCESSES[one.key], await one.pid()];
        const deadlineMs = clock.monotonicMs() + RENEWAL_MS_MAX;
        await one.renew();
        while (((await one.pid()) ?? former) === former) {
          if (clock.monotonicMs() > deadlineMs)
            throw new AppError("change_refused", {
              what: `restart the ${name}`,
              reason: "no new process has taken over; `journalctl -u 'muster*'` on its host shows why",
            });
          await clock.sleep(POLL_MS, signal);
        }
        appendLog(`The ${name} runs the installed files.`);
      }
      // The former processes live on until their connections end, so their exit cannot end the issue.
      await scanNow();
      return null;
    },
  };
}
