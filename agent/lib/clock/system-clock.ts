import { performance } from "node:perf_hooks";

import { procLineReader } from "#agent/lib/proc-file.ts";
import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { Ticker } from "./ticker.ts";

const readSchedulerStatistics = procLineReader("/proc/self/schedstat");

/** The `Clock` backed by the operating system. Its timers never keep the process alive. */
export class SystemClock implements Clock {
  readonly #ticker = new Ticker({ nowMs: () => this.monotonicMs() });

  now(): EpochMs {
    return epochMs(Date.now());
  }

  monotonicMs(): number {
    return performance.now();
  }

  cpuWaitMs(): number {
    try {
      return Number(readSchedulerStatistics().split(" ")[1]) / 1e6;
    } catch {
      return 0; // The kernel keeps no scheduler statistics.
    }
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted === true) {
        reject(signal.reason as Error);
        return;
      }
      const stop = (): void => {
        clearTimeout(timer);
        reject(signal?.reason as Error);
      };
      const timer = setTimeout(
        () => {
          signal?.removeEventListener("abort", stop);
          resolve();
        },
        Math.max(0, ms),
      );
      timer.unref();
      signal?.addEventListener("abort", stop, { once: true });
    });
  }

  every(ms: number, callback: (lateMs: number) => void): IntervalTimer {
    return this.#ticker.every(ms, callback);
  }
}
