import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- the watchdog's directories are private
import { mkdir, open } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { HostingDeps } from "#agent/databases/engines/engine-hosting-interface.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { excludingCpuWait, raceTimeout } from "#agent/lib/timeouts.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { DEFAULT_ACCESS, withOwnAccess, type Access } from "./connection-credentials.ts";
import type { Command } from "./fence-commands.ts";
import type { RedisStateFile } from "./local-state.ts";
import { withExtraConnections } from "./raise-maxclients.ts";
import type { RedisCommands } from "./typed-command-wrappers.ts";
import {
  WATCHDOG_RETRY_MS,
  WATCHDOG_SOCKET,
  type Call,
  type Target,
  type WatchdogRequest,
  type WatchdogResponse,
} from "./watchdog/messages.ts";
import { runWatchdog, stopLegacyWatchdogs } from "./watchdog/process.ts";

/** A watchdog that misses this many renewals in a row is hung. Counted, because a timeout may be the agent's stall. */
const MISSED_RENEWALS_MAX = 5;

/** Stops a Redis's writes when its lease expires, even if the agent dies. */
export interface LeaseWatchdog extends AsyncDisposable {
  /** False if the watchdog last reported that it has no connection to Redis. */
  readonly isReady: boolean;
  /** Passes on the lease's expiry. Rejects if no watchdog takes it before then. */
  send(lease: Lease): Promise<void>;
  /** Whether Redis will stop accepting writes without the agent when this lease expires. */
  isArmed(redis: RedisCommands, lease: Lease): Promise<boolean>;
  /** Resolves once no takeover from a released version's script is changing the fence. */
  readonly takeover?: Promise<unknown> | null;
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
}

/** One database's client of the host's lease watchdog. */
export class LeaseExpiry implements LeaseWatchdog {
  isReady = false;
  takeover: Promise<unknown> | null = null;
  /** The operator's credentials as last read, so that no renewal waits for the disk. */
  access: Access = DEFAULT_ACCESS;
  readonly #deps: HostingDeps;
  readonly #options: Options;
  readonly #leaseFile: string;
  readonly #stop = new AbortController();
  readonly #pending = new Map<number, (isReady: boolean) => void>();
  #link: Promise<void> | null = null;
  #socket: Socket | null = null;
  /** What a restarted watchdog must be sent first. */
  #standing: Call = { type: "watch" };
  #fence: Pick<Target, "fenceCommands"> = {};
  #lastId = 0;
  #missed = 0;

  constructor(deps: HostingDeps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#leaseFile = join(options.directory, "guard", "armed");
  }

  /** Starts the host's watchdog if necessary, and has it watch this Redis. Idempotent. */
  start(): void {
    runWatchdog(this.#deps.supervisor, this.#options.watchdogDirectory);
    this.#link ??= this.#maintainLink();
  }

  async send({ untilMs }: Lease): Promise<void> {
    this.#standing = { type: "renew", untilMs };
    while (this.#socket === null) {
      if (this.#link === null || uptimeMs() >= untilMs - ENGINE_FENCE_MS)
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
    await this.takeover;
    return isReady && this.#standing.type === "renew" && uptimeMs() < untilMs;
  }

  async release(): Promise<void> {
    if (this.#link === null) return;
    this.#standing = { type: "release" };
    await this.#call(this.#standing);
  }

  raiseClientLimit(): boolean {
    void this.#call({ type: "raiseClientLimit" });
    return this.#link !== null;
  }

  setFenceCommands(fenceCommands: readonly Command[]): void {
    this.#fence = { fenceCommands };
    void this.#call({ type: "confirm" });
  }

  /** Leaves the watchdog running, with the last lease. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.takeover;
    this.#stop.abort();
    await this.#link;
  }

  async #maintainLink(): Promise<void> {
    const { signal } = this.#stop;
    await mkdir(dirname(this.#leaseFile), { recursive: true, mode: 0o700 }).catch(() => {});
    while (!signal.aborted) {
      await this.#runSession(signal).catch(() => {});
      [this.#socket, this.isReady] = [null, false];
      await this.#deps.clock.sleep(WATCHDOG_RETRY_MS, signal).catch(() => {});
    }
  }

  async #runSession(signal: AbortSignal): Promise<void> {
    // The descriptor keeps the socket's path within the limit of 108 bytes.
    await using directory = await open(this.#options.watchdogDirectory);
    const socket = connect(`/proc/self/fd/${directory.fd}/${WATCHDOG_SOCKET}`).on("error", () => {});
    try {
      await once(socket, "connect", { signal });
      this.#socket = socket;
      void this.#call(this.#standing);
      void this.#call({ type: "confirm" });
      for await (const line of createInterface({ input: socket, signal })) {
        const { id, isReady } = JSON.parse(line) as WatchdogResponse;
        [this.isReady, this.#missed] = [isReady, 0];
        if (isReady) this.takeover ??= this.#takeOver().catch(() => (this.takeover = null));
        this.#pending.get(id)?.(isReady);
      }
    } finally {
      socket.destroy();
    }
  }

  /** Stops a released version's script, now that the watchdog can fence Redis. The script may have paused writes. */
  async #takeOver(): Promise<void> {
    if (await stopLegacyWatchdogs(this.#deps.supervisor, this.#options.directory))
      await this.#call({ type: "unpause" });
  }

  /** Returns the response's `isReady`, or undefined if none arrives in time. Never rejects. */
  async #call(call: Call): Promise<boolean | undefined> {
    const { host, port, localState } = this.#options;
    const state = await localState.read().catch(() => null);
    if (this.#socket === null || state === null) return false;
    const { ownRunId: runId, replicaLag, sentToPort: confirmsWrites } = state;
    const access = { ...withOwnAccess(this.access, state), renamed: Object.fromEntries(this.access.renamed) };
    const target = { host, port, ...access, runId, replicaLag, confirmsWrites, ...this.#fence };
    const id = (this.#lastId += 1);
    const request: WatchdogRequest = {
      ...call,
      id,
      version: SOFTWARE_VERSION,
      leaseFile: this.#leaseFile,
      target,
    };
    const response = new Promise<boolean>((resolve) => this.#pending.set(id, resolve));
    this.#socket.write(`${JSON.stringify(request)}\n`);
    return raceTimeout(excludingCpuWait(this.#deps.clock), ENGINE_FENCE_MS, response).finally(() =>
      this.#pending.delete(id),
    );
  }
}
