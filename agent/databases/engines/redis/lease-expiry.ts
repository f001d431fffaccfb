// oxlint-disable-next-line no-restricted-imports -- the watchdog's directories are private
import { mkdir } from "node:fs/promises";
import { dirname, join } from "node:path";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { HostingDeps } from "#agent/databases/engines/engine-hosting-interface.ts";
import { WatchdogLink } from "#agent/databases/engines/watchdog/link.ts";
import { identify } from "#agent/host/supervision/process-identity.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { signalPipesOf } from "#agent/ports/privileged.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { DEFAULT_ACCESS, withOwnAccess, type Access } from "./connection-credentials.ts";
import type { Command } from "./fence-commands.ts";
import type { RedisStateFile } from "./local-state.ts";
import { withExtraConnections } from "./raise-maxclients.ts";
import type { RedisCommands } from "./typed-command-wrappers.ts";
import { WATCHDOG_RETRY_MS } from "#agent/databases/engines/watchdog/messages.ts";
import type { Call, RedisRequest, Target } from "./watchdog-messages.ts";

/** A watchdog that misses this many renewals in a row is hung. Counted, because a timeout may be the agent's stall. */
const MISSED_RENEWALS_MAX = 5;

/** Stops a Redis's writes when its lease expires, even if the agent dies. */
export interface LeaseWatchdog extends AsyncDisposable {
  /** False if the watchdog last reported that it has no connection to Redis. */
  readonly isReady: boolean;
  /** Why the fence depends on the watchdog. */
  readonly warning?: string | null;
  /** Passes on the lease's expiry. Rejects if no watchdog takes it before then. */
  send(lease: Lease): Promise<void>;
  /** Whether Redis will stop accepting writes without the agent when this lease expires. */
  isArmed(redis: RedisCommands, lease: Lease): Promise<boolean>;
  /** Withdraws the lease of a Redis that needs no fence at its expiry. */
  release(): Promise<void>;
  /** Raises `maxclients` briefly. Returns false if this Redis has no watchdog. */
  raiseClientLimit(): boolean;
  /** Sets the extra commands that fence this Redis. */
  setFenceCommands(commands: readonly Command[]): void;
}

interface Options {
  readonly host: string;
  readonly port: number;
  /** The agent's state directory for this database. */
  readonly directory: string;
  readonly watchdogDirectory: string;
  readonly localState: RedisStateFile;
  /** Identifies Redis to the supervisor, if that runs it. */
  readonly workDir?: string;
}

/** One database's client of the host's lease watchdog. */
export class LeaseExpiry implements LeaseWatchdog {
  isReady = false;
  warning: string | null = null;
  /** The operator's credentials as last read, so that no renewal waits for the disk. */
  access: Access = DEFAULT_ACCESS;
  readonly leaseFile: string;
  readonly #deps: HostingDeps;
  readonly #options: Options;
  readonly #link: WatchdogLink<RedisRequest>;
  /** What a restarted watchdog must be sent first. */
  #standing: Call = { type: "watch" };
  #fence: Pick<Target, "fenceCommands"> = {};
  #missed = 0;

  constructor(deps: HostingDeps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.leaseFile = join(options.directory, "guard", "armed");
    this.#link = new WatchdogLink(deps, {
      directory: options.watchdogDirectory,
      onConnect: () => {
        void this.#call(this.#standing);
        void this.#call({ type: "confirm" });
      },
      onResponse: ({ isReady, warning = this.warning }) => {
        [this.isReady, this.warning, this.#missed] = [isReady, warning, 0];
      },
      onClose: () => (this.isReady = false),
    });
  }

  /** Starts the host's watchdog if necessary, and has it watch this Redis. Idempotent. */
  start(): void {
    this.#link.start(() => mkdir(dirname(this.leaseFile), { recursive: true, mode: 0o700 }).catch(() => {}));
  }

  async send({ untilMs }: Lease): Promise<void> {
    this.#standing = { type: "renew", untilMs };
    while (!this.#link.isConnected) {
      if (!this.#link.isOpen || uptimeMs() >= untilMs - ENGINE_FENCE_MS)
        throw new Error(
          "the lease watchdog, which stops Redis writes when the primary lease expires, is not running",
        );
      await this.#deps.clock.sleep(WATCHDOG_RETRY_MS);
    }
    void this.#renewOrRestart();
  }

  async #renewOrRestart(): Promise<void> {
    if ((await this.#call(this.#standing)) !== undefined) return;
    this.#missed += 1;
    if (this.#missed < MISSED_RENEWALS_MAX) return;
    this.#missed = 0;
    await this.#deps.supervisor
      .kill(this.#options.watchdogDirectory, { timeoutMs: ENGINE_LEASE_MS })
      .catch(() => {});
  }

  async isArmed(redis: RedisCommands, { untilMs }: Lease): Promise<boolean> {
    const confirm = async () => (await this.#call({ type: "confirm" })) === true;
    // The first attempt with a raised limit may join a connection that Redis has already refused.
    const isReady =
      (await confirm()) || (await withExtraConnections(redis, async () => (await confirm()) || confirm()));
    return isReady && this.#standing.type === "renew" && uptimeMs() < untilMs;
  }

  async release(): Promise<void> {
    if (!this.#link.isOpen) return;
    this.#standing = { type: "release" };
    await this.#call(this.#standing);
  }

  raiseClientLimit(): boolean {
    void this.#call({ type: "raiseClientLimit" });
    return this.#link.isOpen;
  }

  setFenceCommands(fenceCommands: readonly Command[]): void {
    this.#fence = { fenceCommands };
    void this.#call({ type: "confirm" });
  }

  /** Leaves the watchdog running, with the last lease. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#link[Symbol.asyncDispose]();
  }

  /** Returns the response's `isReady`, or undefined if none arrives in time. Never rejects. */
  async #call(call: Call): Promise<boolean | undefined> {
    const { host, port, localState, workDir = "" } = this.#options;
    const state = await localState.read().catch(() => null);
    if (!this.#link.isConnected || state === null) return false;
    const { ownRunId: runId, replicaLag, sentToPort: confirmsWrites } = state;
    const access = { ...withOwnAccess(this.access, state), renamed: Object.fromEntries(this.access.renamed) };
    const promotion = state.promotion && { ...state.promotion, replicasNeeded: state.replicasNeeded };
    const pid = this.#deps.supervisor.pidOf(workDir);
    const process = pid === null ? null : identify(pid);
    const unit = this.#deps.supervisor.unitOf(workDir);
    const signals = process && { process, signalPipes: unit && signalPipesOf(unit) };
    const fence = { replicaLag, ...this.#fence, ...signals };
    const target = { host, port, ...access, runId, confirmsWrites, promotion, ...fence };
    return (await this.#link.call({ ...call, leaseFile: this.leaseFile, target }, ENGINE_FENCE_MS))?.isReady;
  }
}
