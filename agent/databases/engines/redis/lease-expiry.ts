import type { Clock } from "#agent/ports/clock.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { EngineUnreachable, type Lease } from "#agent/databases/engines/engine-interface.ts";
import { ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import type { RedisCommands } from "./typed-command-wrappers.ts";
import { notifyWatchdog, RAISE_CLIENT_LIMIT, writeFenceCommands, waitUntilArmed } from "./lease-watchdog.ts";
import { withExtraConnections } from "./raise-maxclients.ts";

const WATCHDOG_RETRY_MS = 20;

/** Stops a Redis's writes when its lease expires, even if the agent dies. */
export interface LeaseWatchdog {
  /** Passes on the lease's expiry. Rejects if no watchdog takes it before then. */
  send(lease: Lease): Promise<void>;
  /** Whether Redis will stop accepting writes by itself when this lease expires. */
  isArmed(redis: RedisCommands, lease: Lease): Promise<boolean>;
  /** Raises `maxclients` briefly. Returns false if no watchdog is running. */
  raiseClientLimit(): boolean;
  /** Sets the extra commands that fence this Redis. */
  setFenceCommands(commands: readonly (readonly string[])[]): Promise<void>;
}

/** Client of the watchdog script, guard.sh. */
export class LeaseExpiry implements LeaseWatchdog {
  readonly #clock: Clock;
  readonly #watchdogDirectory: string | null;

  constructor({ clock }: { readonly clock: Clock }, watchdogDirectory: string | null) {
    this.#clock = clock;
    this.#watchdogDirectory = watchdogDirectory;
  }

  /** Sends the watchdog the lease expiry, retrying until then: a dead watchdog restarts with its previous lease. */
  async send({ untilMs }: Lease): Promise<void> {
    if (this.#watchdogDirectory === null)
      throw new EngineUnreachable("this Redis has no watchdog to stop writes when the primary lease expires");
    while (!notifyWatchdog(this.#watchdogDirectory, untilMs)) {
      if (uptimeMs() >= untilMs - ENGINE_FENCE_MS)
        throw new Error(
          "the lease watchdog, which stops Redis writes when the primary lease expires, is not running",
        );
      await this.#clock.sleep(WATCHDOG_RETRY_MS);
    }
  }

  raiseClientLimit(): boolean {
    return this.#watchdogDirectory !== null && notifyWatchdog(this.#watchdogDirectory, RAISE_CLIENT_LIMIT);
  }

  async setFenceCommands(commands: readonly (readonly string[])[]): Promise<void> {
    if (this.#watchdogDirectory !== null) await writeFenceCommands(this.#watchdogDirectory, commands);
  }

  async isArmed(redis: RedisCommands, { untilMs }: Lease): Promise<boolean> {
    if (this.#watchdogDirectory === null) return false;
    const isArmed = waitUntilArmed.bind(null, this.#watchdogDirectory, untilMs, { clock: this.#clock });
    return (await isArmed()) || (uptimeMs() < untilMs && withExtraConnections(redis, isArmed));
  }
}
