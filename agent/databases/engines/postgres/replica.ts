import type { Clock } from "#agent/ports/clock.ts";
import type { PostgresControl } from "./control.ts";
import type { GuardReply, GuardRequest, GuardState } from "./guard/messages.ts";
import type { Snapshot } from "./status-report.ts";

export const POLL_MS = 20;

interface Deps {
  readonly clock: Clock;
  readonly control: PostgresControl;
}

interface Options {
  readonly uuid: string;
  /** `HOST:PORT`. */
  readonly listen: string;
}

/** The local replica, as the parts of the driver ask and observe it. */
export class Replica {
  readonly clock: Clock;
  readonly control: PostgresControl;
  readonly uuid: string;
  readonly listen: string;
  /** Whether the driver has seen the current promotion complete. */
  isOpen = false;
  /** The run of the server that has read all its WAL. */
  #loadedServer: string | null = null;

  constructor({ clock, control }: Deps, { uuid, listen }: Options) {
    this.clock = clock;
    this.control = control;
    this.uuid = uuid;
    this.listen = listen;
  }

  /** Rejects if the guard reports an error. */
  async guard(request: GuardRequest, timeoutMs?: number): Promise<GuardReply> {
    const reply = await this.control.guard(request, timeoutMs);
    if (reply.state.primary === null) this.isOpen = false;
    if (reply.error !== undefined) throw new Error(reply.error);
    return reply;
  }

  async state(): Promise<GuardState> {
    return (await this.guard({ type: "state" })).state;
  }

  async look(): Promise<Snapshot> {
    const guard = await this.state();
    // A first session with a suspended server would hang.
    const isSuspended = guard.primary?.hasLapsed === true && this.#loadedServer !== guard.server;
    if (guard.server === null || guard.isRestarting || guard.task !== null || isSuspended)
      return { guard, server: null };
    const server = await this.control.inspect();
    if (server?.isInRecovery === false || server?.hasRequestedWal === true) this.#loadedServer = guard.server;
    // The history file of a promotion may have appeared since the guard's reply.
    const isStale = server?.isInRecovery === false && !this.isOpen;
    const current = isStale ? await this.state() : guard;
    return { guard: current, server: this.#loadedServer === guard.server ? server : null };
  }

  /** Returns the first result of `check` that is not null, or null after the timeout. */
  async poll<T>(timeoutMs: number, check: () => Promise<T | null>, everyMs = POLL_MS): Promise<T | null> {
    const deadlineMs = this.clock.monotonicMs() + timeoutMs;
    for (;;) {
      const result = await check();
      if (result !== null || this.clock.monotonicMs() >= deadlineMs) return result;
      if (everyMs > 0) await this.clock.sleep(everyMs);
    }
  }
}
