import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { CommandLine } from "#shared/services/service-config.ts";
import { run, type CommandExit } from "./spawn.ts";
import { OrphanReaper } from "./orphan-reaper.ts";
import { userOf } from "#agent/host/supervision/run-as-user.ts";

/** Limit on concurrent commands, so that checks do not starve the host's services. */
const CONCURRENCY_MAX = 8;
const DEFAULT_MEMORY_BYTES = 256 * 1024 * 1024;

/** Cancellation and start notification for one run of a check or hook. */
export interface RunContext {
  /** Kills the program when aborted. */
  readonly signal: AbortSignal;
  /** Called when the health check or hook leaves the queue. Its timeout starts then. */
  readonly begin: () => void;
}

interface CommandOptions {
  readonly user?: string | null;
  readonly memoryBytes?: number;
  readonly env?: Readonly<Record<string, string>>;
  /** Whether child processes may outlive the command. */
  readonly keepsChildren?: boolean;
}

/** Runs check and hook commands with limited concurrency and resources, and without the agent's secrets. */
export class CommandRunner implements Disposable {
  readonly #reaper: OrphanReaper;
  readonly #waiting: (() => void)[] = [];
  #running = 0;

  constructor(deps: { readonly clock: Clock; readonly log: Log }, { owner }: { readonly owner: string }) {
    this.#reaper = new OrphanReaper(deps, owner);
  }

  /** Runs a health check or hook command. Rejects with the abort reason, or if the program cannot be started. */
  async run(
    command: CommandLine,
    { signal, begin }: RunContext,
    { user = null, memoryBytes = DEFAULT_MEMORY_BYTES, env = {}, keepsChildren = false }: CommandOptions = {},
  ): Promise<CommandExit> {
    using _slot = await this.#acquireSlot(signal);
    using mark = this.#reaper.mark();
    begin();
    const options = { signal, memoryBytes, mark: mark.text };
    const runsAs = await userOf(
      user,
      async (lookup) => (await run(lookup, { ...options, user: null })).output,
    );
    return await run(command, { ...options, user: runsAs, env, mark: keepsChildren ? null : mark.text });
  }

  /** Waits for a command slot. Abort frees it at once, so an unkillable process (hung disk) blocks no others. */
  async #acquireSlot(signal: AbortSignal): Promise<Disposable> {
    if (this.#running < CONCURRENCY_MAX) this.#running += 1;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    let isHeld = true;
    const release = (): void => {
      if (!isHeld) return;
      isHeld = false;
      signal.removeEventListener("abort", release);
      const next = this.#waiting.shift();
      if (next === undefined) this.#running -= 1;
      else next();
    };
    if (signal.aborted) release();
    else signal.addEventListener("abort", release, { once: true });
    return { [Symbol.dispose]: release };
  }

  [Symbol.dispose](): void {
    this.#reaper[Symbol.dispose]();
  }
}
