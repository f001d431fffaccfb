import { readFile } from "node:fs/promises";

import { ProcessWatch } from "#agent/host/supervision/process-watch.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";

export const CHECK_MARKER_VARIABLE = "MUSTER_CHECK";
const SWEEP_EVERY_MS = 10_000;

/**
 * Kills processes that outlive their check because they left its process group or the agent was killed. An inherited
 * environment variable identifies them.
 */
export class OrphanReaper implements Disposable {
  readonly #deps: { readonly clock: Clock; readonly log: Log };
  readonly #owner: string;
  readonly #running = new Set<string>();
  readonly #processes = new ProcessWatch();
  readonly #sweeps: Loop;
  #count = 0;
  /** Whether orphaned health check processes may exist. Initially true: the last agent run may have left some. */
  #isDue = true;

  /** @param owner Distinguishes this agent's checks from those of other agents on the host. */
  constructor(deps: { readonly clock: Clock; readonly log: Log }, owner: string) {
    this.#deps = deps;
    this.#owner = owner;
    this.#sweeps = new Loop(deps, () => this.#sweep(), {
      everyMs: SWEEP_EVERY_MS,
      onError: (err) => deps.log.warn({ err }, "failed to scan for orphaned check processes"),
    }).start();
  }

  /** Returns a marker for one health check run. Processes that carry it count as orphans once it is disposed. */
  mark(): Disposable & { readonly text: string } {
    this.#count += 1;
    const text = `${this.#owner}/${process.pid}/${this.#count}`;
    this.#running.add(text);
    return {
      text,
      [Symbol.dispose]: () => {
        this.#running.delete(text);
        this.#isDue = true;
      },
    };
  }

  async #sweep(): Promise<void> {
    if (!this.#isDue) return;
    this.#isDue = false;
    const marked = await this.#processes.update(async (candidates) => {
      const own = [];
      for (const { pid } of candidates) {
        const mark = await markOf(pid);
        if (mark?.startsWith(`${this.#owner}/`) === true) own.push({ pid, mark });
      }
      return own;
    });
    for (const { pid, mark } of marked) if (!this.#running.has(mark)) await this.#killOrphan(pid, mark);
  }

  async #killOrphan(pid: number, mark: string): Promise<void> {
    if ((await markOf(pid)) !== mark) return; // The process has exited during the sweep, and its pid may be reused.
    try {
      process.kill(pid, "SIGKILL");
      this.#deps.log.warn({ pid }, "killed an orphaned check process");
    } catch {
      // The process has already exited.
    }
  }

  [Symbol.dispose](): void {
    this.#sweeps[Symbol.dispose]();
  }
}

async function markOf(pid: number): Promise<string | null> {
  try {
    const variables = (await readFile(`/proc/${pid}/environ`, "utf8")).split("\0");
    const own = variables.find((variable) => variable.startsWith(`${CHECK_MARKER_VARIABLE}=`));
    return own?.slice(CHECK_MARKER_VARIABLE.length + 1) ?? null;
  } catch {
    return null; // The process has exited or belongs to another user.
  }
}
