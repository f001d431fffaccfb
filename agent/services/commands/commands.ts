import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { CommandLine } from "#shared/services/setting.ts";
import { run, type CommandEnd } from "./run.ts";
import { Strays } from "./strays.ts";
import { userOf } from "#agent/supervision/users.ts";

/** Limit on concurrent commands, so that checks do not starve the host's services. */
const AT_ONCE_MAX = 8;
/** Default memory limit, used for system tools. */
const MEMORY_BYTES = 256 * 1024 * 1024;

/** Cancellation and start notification for one run of a check or hook. */
export interface Turn {
  /** Kills the program when aborted. */
  readonly signal: AbortSignal;
  /** Called when the run leaves the queue. Its timeout starts then. */
  readonly begin: () => void;
}

interface Wish {
  readonly user?: string | null;
  readonly memoryBytes?: number;
  readonly env?: Readonly<Record<string, string>>;
  /** Whether child processes may outlive the command. */
  readonly leaves?: boolean;
}

/** Runs check and hook commands with limited concurrency and resources, and without the agent's secrets. */
export class Commands implements Disposable {
  readonly #strays: Strays;
  readonly #waiting: (() => void)[] = [];
  #running = 0;

  constructor(deps: { readonly clock: Clock; readonly log: Log }, { owner }: { readonly owner: string }) {
    this.#strays = new Strays(deps, owner);
  }

  /** Rejects with the signal's reason, and when the program cannot be started. */
  async run(command: CommandLine, { signal, begin }: Turn, wish: Wish = {}): Promise<CommandEnd> {
    const { user = null, memoryBytes = MEMORY_BYTES, env = {}, leaves = false } = wish;
    using _place = await this.#place(signal);
    using mark = this.#strays.mark();
    begin();
    const options = { signal, memoryBytes, mark: mark.text };
    const runsAs = await userOf(user, async (ask) => (await run(ask, { ...options, user: null })).output);
    return await run(command, { ...options, user: runsAs, env, mark: leaves ? null : mark.text });
  }

  /** Waits for a slot. Abort frees it at once, so an unkillable process (on a hung disk) blocks no others. */
  async #place(signal: AbortSignal): Promise<Disposable> {
    if (this.#running < AT_ONCE_MAX) this.#running += 1;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    let isHeld = true;
    const giveBack = (): void => {
      if (!isHeld) return;
      isHeld = false;
      signal.removeEventListener("abort", giveBack);
      const next = this.#waiting.shift();
      if (next === undefined) this.#running -= 1;
      else next();
    };
    if (signal.aborted) giveBack();
    else signal.addEventListener("abort", giveBack, { once: true });
    return { [Symbol.dispose]: giveBack };
  }

  [Symbol.dispose](): void {
    this.#strays[Symbol.dispose]();
  }
}
