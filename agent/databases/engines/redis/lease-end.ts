import type { Clock } from "#agent/ports/clock.ts";
import { uptimeMs } from "#agent/supervision/uptime.ts";
import { EngineUnreachable, type Lease } from "#agent/databases/engines/engine.ts";
import { ENGINE_SEAL_MS } from "#shared/lib/limits.ts";
import type { RedisCommands } from "./commands.ts";
import { tellGuard, untilArmed } from "./guard.ts";
import { withRoom } from "./room.ts";

const GUARD_EVERY_MS = 20;

/** Uses the watchdog (guard.sh) to stop Redis writes on lease expiry, even if the agent dies. */
export class LeaseEnd {
  readonly #clock: Clock;
  readonly #guardFolder: string | null;

  constructor({ clock }: { readonly clock: Clock }, guardFolder: string | null) {
    this.#clock = clock;
    this.#guardFolder = guardFolder;
  }

  /**
   * Sends the expiry to the watchdog. Retries while the lease lasts, because a dead watchdog is restarted and resumes
   * its previous lease.
   */
  async tell({ untilMs }: Lease): Promise<void> {
    if (this.#guardFolder === null) throw new EngineUnreachable("this Redis has no guard");
    while (!tellGuard(this.#guardFolder, untilMs)) {
      if (uptimeMs() >= untilMs - ENGINE_SEAL_MS) throw new Error("the guard of this Redis does not run");
      await this.#clock.sleep(GUARD_EVERY_MS);
    }
  }

  /** Whether Redis will stop accepting writes by itself when this lease expires. */
  async isArmed(redis: RedisCommands, { untilMs }: Lease): Promise<boolean> {
    if (this.#guardFolder === null) return false;
    const isArmed = untilArmed.bind(null, this.#guardFolder, untilMs, { clock: this.#clock });
    return (await isArmed()) || (uptimeMs() < untilMs && withRoom(redis, isArmed));
  }
}
