import {
  EngineUnreachable,
  type DesiredEngineState,
  type Engine,
  type EngineDump,
  type EngineReport,
  type Lease,
  type Peer,
  type Position,
} from "#agent/databases/engines/engine-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { ENGINE_CALL_MS, ENGINE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import { checkLogins } from "./catalog.ts";
import { admittedBy, Configuration } from "./configuration.ts";
import type { PostgresControl } from "./control.ts";
import { DataSetup } from "./data-setup.ts";
import { Following } from "./following.ts";
import { Promotion, type PromotionOptions } from "./promotion.ts";
import { Replica } from "./replica.ts";
import { reportOf, type Snapshot } from "./status-report.ts";

interface Deps {
  readonly clock: Clock;
  readonly control: PostgresControl;
}

interface Options {
  readonly uuid: string;
  /** `HOST:PORT`. */
  readonly listen: string;
  /** How long `configure` waits for a copy or a start, before it throws `StillLoading`. */
  readonly waitMs?: number;
}

/** Driver for a PostgreSQL that runs under its guard. The server always starts as a standby. */
export class PostgresEngine implements Engine {
  readonly promotesWithoutConfigure = false;
  readonly disk: Engine["disk"];
  readonly #replica: Replica;
  readonly #configuration: Configuration;
  readonly #data: DataSetup;
  readonly #following: Following;
  readonly #promotion: Promotion;
  #queue: Promise<unknown> = Promise.resolve();
  #isSilent = false;
  #isRenaming = false;
  #rate = { atMs: -Infinity, transactions: 0, perSecond: 0 };

  constructor(deps: Deps, { waitMs = ENGINE_RESPONSE_MS_MAX, ...options }: Options) {
    const replica = new Replica(deps, options);
    const configuration = new Configuration(replica);
    this.disk = deps.control.disk;
    this.#replica = replica;
    this.#configuration = configuration;
    this.#data = new DataSetup({ replica, configuration }, { waitMs });
    this.#following = new Following({ replica, configuration, data: this.#data });
    this.#promotion = new Promotion({ replica, configuration });
  }

  /** Bypasses the queue, as a report changes nothing. */
  async report(): Promise<EngineReport> {
    const snapshot = await this.#replica.look().catch((error: unknown) => {
      this.#isSilent = error instanceof EngineUnreachable;
      throw error;
    });
    this.#isSilent = false;
    this.#following.watch(snapshot);
    this.#keepNameCurrent(snapshot);
    const { walRetention } = this.#replica.control;
    walRetention?.observe(this.#configuration.applied?.desired, snapshot.guard, snapshot.server);
    return reportOf(snapshot, {
      uuid: this.#replica.uuid,
      desired: this.#configuration.applied?.desired ?? null,
      settings: this.#configuration.applied?.settings ?? null,
      isOpen: snapshot.server?.isInRecovery === false && !this.#promotion.isUnderWay,
      obstacle: this.#following.obstacle,
      hasStreamed: this.#following.streamedServer === snapshot.guard.server,
      transactionsPerSecond: this.#rateOf(snapshot),
      warning: this.#configuration.warning ?? walRetention?.warning ?? null,
    });
  }

  async validateOptions(cfg: DesiredEngineState["cfg"]): Promise<void> {
    await this.#configuration.validate(cfg);
  }

  configure(desired: DesiredEngineState, outdated?: AbortSignal): Promise<readonly string[]> {
    return this.#enqueue(() => this.#configure(desired, outdated));
  }

  load(desired: DesiredEngineState): Promise<void> {
    return this.#enqueue(async () => {
      // The guard may not listen yet. The caller tries again, and the probe notices if it stays silent.
      const state = await this.#replica.state().catch((error: unknown) => {
        if (error instanceof EngineUnreachable) return null;
        throw error;
      });
      if (state?.primary) await this.#promotion.endFormerRole(desired);
      if (state?.hasData !== true || state.server !== null || state.task !== null || state.isRestarting)
        return;
      await this.#writeConfiguration(desired, null);
      await this.#replica.guard({ type: "start" }, ENGINE_CALL_MS);
    });
  }

  /** Bypasses the queue, so that no slow change delays it. */
  fenceWrites(): Promise<Position | null> {
    return this.#promotion.fence();
  }

  stopConfirming(desired: DesiredEngineState): Promise<void> {
    return this.#enqueue(async () => {
      if ((await this.#replica.state()).primary !== null) await this.#promotion.fence();
      await this.#writeConfiguration(desired, null);
      await this.#following.awaitNoReceiver();
    });
  }

  promote(options: PromotionOptions): Promise<void> {
    return this.#enqueue(() => this.#promotion.promote(options));
  }

  /** Bypasses the queue. */
  async renewLease(lease: Lease): Promise<boolean> {
    const wasOpen = this.#replica.isOpen;
    const isRenewed = await this.#promotion.renew(lease);
    // The failover loop decides for how long a primary may stay silent.
    if (isRenewed && wasOpen && this.#isSilent) throw new EngineUnreachable("PostgreSQL did not respond");
    return isRenewed;
  }

  /** Nothing to do: the fence has ended all sessions. */
  async disconnectWriters(): Promise<void> {}

  /** Nothing to do: every commit is in the WAL. */
  async flush(): Promise<boolean> {
    return true;
  }

  dump(): Promise<EngineDump | null> {
    return Promise.reject(new Error("PostgreSQL is backed up to a continuous archive"));
  }

  async releaseDump(): Promise<void> {}

  async resetDataState(): Promise<void> {
    this.#following.obstacle = null;
    this.#data.forgetTask();
    await this.#replica.control.forgetDamage();
    await this.#replica.control.retainRewoundWal();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#queue;
    await this.#replica.control[Symbol.asyncDispose]();
  }

  async #configure(desired: DesiredEngineState, outdated?: AbortSignal): Promise<readonly string[]> {
    const { replicaSet: set } = desired;
    const primary = set === null || set.master.uuid === this.#replica.uuid ? null : set.master;
    checkLogins(desired);
    await this.#configuration.checkedOptions(desired.cfg);
    await this.#promotion.endFormerRole(desired);
    let snapshot = await this.#replica.look();
    outdated?.throwIfAborted();
    const upstream = primary ?? (await this.#following.sourceToCatchUpFrom(desired, snapshot));
    const changed = [...(await this.#writeConfiguration(desired, upstream))];
    if (!snapshot.guard.hasData || snapshot.guard.task !== null) await this.#data.create(desired, primary);
    snapshot = await (primary === null ? this.#data.start() : this.#following.start(desired, primary));
    await this.#replica.control.endForbiddenSessions(admittedBy(desired));
    if (primary !== null && (await this.#following.rejoin(desired, primary))) changed.push("rewind");
    if (set === null && snapshot.guard.primary === null) {
      await this.#promotion.promote({ after: null, timeoutMs: ENGINE_CALL_MS });
    } else if (snapshot.server?.isInRecovery === false && snapshot.guard.primary?.hasLapsed === false)
      changed.push(...(await this.#configuration.applyToPrimary(desired, snapshot)));
    return changed;
  }

  async #writeConfiguration(desired: DesiredEngineState, upstream: Peer | null): Promise<readonly string[]> {
    if (upstream !== null) this.#following.mayReceive = true;
    const changed = await this.#configuration.write(desired, upstream);
    if (changed.includes("primary_conninfo")) this.#following.obstacle = null;
    return changed;
  }

  /** A standby that lags reaches its primary's timeline only after `configure` has returned. */
  #keepNameCurrent({ guard }: Snapshot): void {
    if (this.#isRenaming || !this.#configuration.isNameOutdated(guard)) return;
    this.#isRenaming = true;
    void this.#enqueue(() => this.#configuration.updateName())
      .catch(() => {})
      .finally(() => (this.#isRenaming = false));
  }

  #rateOf({ server }: Snapshot): number {
    const atMs = this.#replica.clock.monotonicMs();
    const { transactions = 0 } = server ?? {};
    const elapsedS = (atMs - this.#rate.atMs) / 1000;
    if (elapsedS >= 1)
      this.#rate = {
        atMs,
        transactions,
        perSecond: Math.round(Math.max(0, transactions - this.#rate.transactions) / elapsedS),
      };
    return this.#rate.perSecond;
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(work);
    this.#queue = result.catch(() => undefined);
    return result;
  }
}
