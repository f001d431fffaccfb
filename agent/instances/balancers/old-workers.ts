import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { REPLACED_FILE } from "#shared/scaling-groups/haproxy/config.ts";
import type { Worker } from "./haproxy-sockets.ts";

/** Each takes about 10 MB. */
export const OLD_WORKERS_MAX = 32;
/** How long a list of an old worker's sessions is used. It can be long, and only ever shrinks. */
const SESSIONS_FRESH_MS = 500;

interface Deps {
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly log: Log;
}

/** Looks after the workers that a reload has replaced, and that still have connections. */
export class OldWorkers {
  readonly #deps: Deps;
  /** The workers that relay their requests, by pid, with the slots that were last seen busy. */
  readonly #relaying = new Map<
    string | null,
    { readonly atMs: number; readonly busy: ReadonlySet<string> } | null
  >();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Makes the workers relay their requests, and ends the oldest ones if there are too many. Newer ones come first. */
  async tend(workers: readonly Worker[]): Promise<void> {
    for (const pid of this.#relaying.keys())
      if (!workers.some((one) => one.pid === pid)) this.#relaying.delete(pid);
    for (const worker of workers) await this.#relay(worker);
    for (const worker of workers.slice(OLD_WORKERS_MAX)) {
      this.#deps.log.warn({ pid: worker.pid }, "closing the connections of HAProxy's oldest worker");
      await worker.closeSessions(() => true);
    }
  }

  /** Returns the keys of the slots with requests or connections. The worker begins no others. */
  async busySlotsOf(worker: Worker): Promise<ReadonlySet<string>> {
    await this.#relay(worker);
    const [known, atMs] = [this.#relaying.get(worker.pid), this.#deps.clock.monotonicMs()];
    if (known && atMs - known.atMs < SESSIONS_FRESH_MS) return known.busy;
    const busy = new Set((await worker.sessions()).map(({ slot }) => slot));
    this.#relaying.set(worker.pid, { atMs, busy });
    return busy;
  }

  async #relay(worker: Worker): Promise<void> {
    if (this.#relaying.has(worker.pid)) return;
    await worker.send([`add acl ${REPLACED_FILE} 1`]);
    this.#relaying.set(worker.pid, null);
  }
}
