import { splitAddress } from "#agent/databases/engines/address.ts";
import {
  CfgRefused,
  Diverged,
  EngineUnreachable,
  NotCaughtUp,
  rethrowIfUnreachable,
  StillLoading,
  type DesiredEngineState,
  type Engine,
  type EngineDump,
  type EngineReport,
  type Lease,
  type Peer,
  type Position,
} from "#agent/databases/engines/engine-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { majorOf } from "#shared/databases/engines/postgres/logic.ts";
import { checkOptions, SHARED_LIMITS, type Settings } from "#shared/databases/engines/postgres/options.ts";
import { rejoinOf, type Rejoin } from "#shared/databases/engines/postgres/rejoin.ts";
import {
  accessRulesOf,
  connectionStringOf,
  passwordFileOf,
  settingsOf,
} from "#shared/databases/engines/postgres/server-settings.ts";
import { splitWalPosition, type History } from "#shared/databases/engines/postgres/timelines.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import {
  ENGINE_CALL_MS,
  ENGINE_LEASE_RESPONSE_MS_MAX,
  ENGINE_RESPONSE_MS_MAX,
  ENGINE_RESTART_GRACE_MS,
} from "#shared/lib/limits.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { TIMELINE_COMPARATOR } from "#shared/model/replication-positions.ts";
import { checkLogins } from "./catalog.ts";
import type { PostgresControl } from "./control.ts";
import {
  ACCESS_FILE,
  PASSWORD_FILE,
  type DataTask,
  type GuardReply,
  type GuardRequest,
  type GuardState,
} from "./guard/messages.ts";
import { isStreamingFrom, positionOf, reportOf, type Snapshot } from "./status-report.ts";

const POLL_MS = 20;
const TASK_POLL_MS = 100;
/** How often a standby that does not stream asks its primary why. */
const DIAGNOSE_EVERY_MS = 1000;
/** How long one call waits for a promotion. The lease is renewed between calls. */
const OPEN_MS_MAX = 500;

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

type Diagnosis =
  | Exclude<Rejoin, { type: "rewind" }>
  | { readonly type: "rewind"; readonly forkLsn: number; readonly history: History };

/** Driver for a PostgreSQL that runs under its guard. The server always starts as a standby. */
export class PostgresEngine implements Engine {
  readonly promotesWithoutConfigure = false;
  readonly #clock: Clock;
  readonly #control: PostgresControl;
  readonly #options: Options;
  #queue: Promise<unknown> = Promise.resolve();
  /** What the server's configuration files were last written for. */
  #applied: { readonly desired: DesiredEngineState; readonly settings: Settings } | null = null;
  /** The last parameters that PostgreSQL has accepted, as JSON. */
  #validated = "";
  /** The run of the server that has read all its WAL, and the one whose promotion is complete. */
  #loadedServer: string | null = null;
  #openServer: string | null = null;
  #opening: Promise<void> | null = null;
  /** Set from a promotion until the application's login and database exist. */
  #isPromoting = false;
  /** Whether the guard's `failure` is from a task whose caller has yet to learn of it. */
  #awaitsTask = false;
  #isSilent = false;
  #obstacle: { readonly reason: string; readonly mustRejoin: boolean } | null = null;
  #diagnoseAtMs = 0;
  #warning: string | null = null;
  #rate = { atMs: -Infinity, transactions: 0, perSecond: 0 };

  constructor({ clock, control }: Deps, options: Options) {
    this.#clock = clock;
    this.#control = control;
    this.#options = options;
  }

  /** Bypasses the queue, as a report changes nothing. */
  async report(): Promise<EngineReport> {
    const snapshot = await this.#look().catch((error: unknown) => {
      this.#isSilent = error instanceof EngineUnreachable;
      throw error;
    });
    this.#isSilent = false;
    this.#watchStandby(snapshot);
    return reportOf(snapshot, {
      uuid: this.#options.uuid,
      desired: this.#applied?.desired ?? null,
      settings: this.#applied?.settings ?? null,
      isOpen: snapshot.server?.isInRecovery === false && !this.#isPromoting,
      obstacle: this.#obstacle,
      transactionsPerSecond: this.#rateOf(snapshot),
      warning: this.#warning,
    });
  }

  async validateOptions(cfg: DesiredEngineState["cfg"]): Promise<void> {
    await this.#checkedOptions(cfg);
  }

  configure(desired: DesiredEngineState, outdated?: AbortSignal): Promise<readonly string[]> {
    return this.#enqueue(() => this.#configure(desired, outdated));
  }

  load(desired: DesiredEngineState): Promise<void> {
    return this.#enqueue(async () => {
      const { state } = await this.#guard({ type: "state" });
      if (!state.hasData || state.server !== null || state.task !== null || state.isRestarting) return;
      await this.#writeConfiguration(desired, null);
      await this.#guard({ type: "start" }, ENGINE_CALL_MS);
    });
  }

  /** Bypasses the queue, so that no slow change delays it. Only a clean shutdown has sent all WAL to the replicas. */
  async fenceWrites(): Promise<Position | null> {
    this.#openServer = null;
    const { state: before } = await this.#guard({ type: "demote" });
    if (before.primary === null && !before.isRestarting) return null;
    const stopped = await this.#poll(ENGINE_RESTART_GRACE_MS + ENGINE_RESPONSE_MS_MAX, async () => {
      const { state } = await this.#guard({ type: "demote" });
      return state.primary === null || state.primary.hasLapsed ? state : null;
    });
    if (stopped === null) throw new EngineUnreachable("PostgreSQL did not shut down in time");
    if (stopped.primary !== null || !stopped.stoppedCleanly || before.primary === null) return null;
    return this.#poll(ENGINE_RESPONSE_MS_MAX, async () => positionOf(await this.#look()));
  }

  promote({ after, timeoutMs, lease, timeline }: Parameters<Engine["promote"]>[0]): Promise<void> {
    return this.#enqueue(async () => {
      const { state } = await this.#guard({ type: "state" });
      const isRepeated = state.primary?.term === (lease?.term ?? null) && !state.isRestarting;
      if (isRepeated && lease !== undefined) await this.#guard({ type: "renew", lease });
      if (!isRepeated) {
        if (state.primary !== null) await this.fenceWrites();
        await this.#beginPromotion({
          after,
          timeoutMs,
          ...(lease && { lease }),
          ...(timeline !== undefined && { timeline }),
        });
      }
      await this.#awaitOpen(Math.max(timeoutMs, OPEN_MS_MAX));
    });
  }

  /** Bypasses the queue, and asks the server nothing, so that a busy one keeps its lease. */
  async renewLease(lease: Lease): Promise<boolean> {
    const { state } = await this.#guard({ type: "renew", lease }, ENGINE_LEASE_RESPONSE_MS_MAX);
    if (state.primary?.term !== lease.term || state.primary.isEnding) return false;
    if (this.#openServer === null) await this.#awaitOpen(OPEN_MS_MAX);
    // The failover loop decides for how long a primary may stay silent.
    else if (this.#isSilent) throw new EngineUnreachable("PostgreSQL did not respond");
    return true;
  }

  /** Nothing to do: the fence has ended all sessions. */
  async disconnectWriters(): Promise<void> {}

  /** Nothing to do: every commit is in the WAL. */
  async flush(): Promise<boolean> {
    return true;
  }

  dump(): Promise<EngineDump | null> {
    return Promise.reject(new Error("PostgreSQL has no backups yet"));
  }

  async releaseDump(): Promise<void> {}

  async resetDataState(): Promise<void> {
    [this.#obstacle, this.#awaitsTask] = [null, false];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#queue;
    await this.#control[Symbol.asyncDispose]();
  }

  async #configure(desired: DesiredEngineState, outdated?: AbortSignal): Promise<readonly string[]> {
    const { replicaSet: set } = desired;
    const primary = set === null || set.master.uuid === this.#options.uuid ? null : set.master;
    checkLogins(desired);
    await this.#checkedOptions(desired.cfg);
    let snapshot = await this.#look();
    if (snapshot.guard.primary !== null && (primary !== null || set?.isOff === true))
      await this.fenceWrites();
    outdated?.throwIfAborted();
    const upstream = primary ?? (await this.#sourceToCatchUpFrom(desired, snapshot));
    const changed = [...(await this.#writeConfiguration(desired, upstream))];
    if (!snapshot.guard.hasData || snapshot.guard.task !== null) await this.#createData(desired, primary);
    snapshot = await this.#start();
    if (primary !== null && (await this.#rejoin(desired, primary, snapshot))) changed.push("rewind");
    if (set === null && snapshot.guard.primary === null) {
      await this.#beginPromotion({ after: null, timeoutMs: ENGINE_CALL_MS });
      await this.#awaitOpen(ENGINE_CALL_MS);
    } else if (snapshot.server?.isInRecovery === false && snapshot.guard.primary?.hasLapsed === false)
      changed.push(...(await this.#configurePrimary(desired, snapshot)));
    return changed;
  }

  async #configurePrimary(desired: DesiredEngineState, { server }: Snapshot): Promise<readonly string[]> {
    const { settings = {} } = this.#applied ?? {};
    await this.#awaitQuorumSetting();
    const changed = await this.#control.applyCatalog(desired);
    this.#warning = null;
    // Limits rise on the standbys first, in a rolling restart. They fall on the primary first.
    const lowest = SHARED_LIMITS.map(
      (name) => [name, String(Math.min(Number(server?.settings[name]), Number(settings[name])))] as const,
    );
    if (lowest.some(([name, value]) => value !== server?.settings[name]))
      await this.#guard({ type: "restartPrimary", overrides: Object.fromEntries(lowest) });
    return changed;
  }

  /** The server reloads its configuration in the background. */
  async #awaitQuorumSetting(): Promise<void> {
    const name = "synchronous_standby_names";
    const isSet = await this.#poll(ENGINE_RESPONSE_MS_MAX, async () => {
      const server = await this.#control.inspect();
      return server?.settings[name] === this.#applied?.settings[name] || null;
    });
    if (isSet === null) throw new EngineUnreachable("PostgreSQL did not reload its configuration");
  }

  async #checkedOptions(cfg: DesiredEngineState["cfg"]): Promise<Settings> {
    const checked = checkOptions(cfg);
    if ("option" in checked) throw new CfgRefused(checked.option, checked.reason);
    const { settings } = checked;
    if (Object.keys(settings).length === 0 || JSON.stringify(settings) === this.#validated) return settings;
    const { major } = postgresOptionsOf(cfg);
    const { refused } = await this.#guard({ type: "validate", major, settings }, ENGINE_CALL_MS);
    if (refused !== undefined) throw new CfgRefused(refused.option, refused.reason);
    this.#validated = JSON.stringify(settings);
    return settings;
  }

  async #writeConfiguration(desired: DesiredEngineState, upstream: Peer | null): Promise<readonly string[]> {
    const settings = settingsOf(desired, {
      listen: splitAddress(this.#options.listen),
      upstream: upstream && this.#connectionStringTo(upstream, desired),
      options: await this.#checkedOptions(desired.cfg),
    });
    const files = { [ACCESS_FILE]: accessRulesOf(), [PASSWORD_FILE]: passwordFileOf(desired.replUser) };
    const { changed = [] } = await this.#guard({ type: "configure", settings, files }, ENGINE_CALL_MS);
    if (changed.includes("primary_conninfo")) this.#obstacle = null;
    this.#applied = { desired, settings };
    return changed;
  }

  #connectionStringTo({ address }: Peer, { replUser }: DesiredEngineState): string {
    return connectionStringOf(splitAddress(address), this.#options.uuid, replUser);
  }

  /** Returns the replica that a new primary streams from until it has every acknowledged write, if it lacks any. */
  async #sourceToCatchUpFrom(
    { replicaSet: set, replUser }: DesiredEngineState,
    snapshot: Snapshot,
  ): Promise<Peer | null> {
    const position = positionOf(snapshot);
    if (set?.from === undefined || snapshot.guard.primary !== null) return null;
    if (position !== null && TIMELINE_COMPARATOR.reaches(position, set.from)) return null;
    const peers = set.peers.filter(
      ({ uuid }) => set.inSync?.includes(uuid) !== false || set.promise === "safe",
    );
    const statuses = await Promise.all(
      peers.map(({ address }) => this.#control.inspectPeer(address, replUser).catch(() => null)),
    );
    return peers.find((_, at) => statuses[at]?.endLsn === splitWalPosition(set.from ?? "").lsn) ?? null;
  }

  async #createData(desired: DesiredEngineState, primary: Peer | null): Promise<void> {
    await this.#awaitTask();
    if ((await this.#guard({ type: "state" })).state.hasData) return;
    if (primary === null) {
      if (desired.replicaSet?.exists === true)
        throw new Error("the replica has no data, and no primary to copy it from; restore a backup");
      return this.#runTask({ type: "initialize", major: postgresOptionsOf(desired.cfg).major });
    }
    const { major, isInRecovery } = await this.#control.inspectPeer(primary.address, desired.replUser);
    if (isInRecovery) throw new Error("the replica cannot copy its data until the primary accepts writes");
    await this.#runTask({ type: "clone", major, source: this.#connectionStringTo(primary, desired) });
  }

  async #runTask(task: DataTask): Promise<void> {
    this.#awaitsTask = true;
    await this.#guard({ type: "begin", task });
    await this.#awaitTask();
  }

  async #awaitTask(): Promise<void> {
    const ended = await this.#poll(
      this.#waitMs,
      async () => {
        const { state } = await this.#guard({ type: "state" });
        return state.task === null ? state : null;
      },
      TASK_POLL_MS,
    );
    if (ended === null) throw new StillLoading();
    this.#throwTaskFailure(ended);
  }

  #throwTaskFailure({ failure }: GuardState): void {
    const wasAwaited = this.#awaitsTask;
    this.#awaitsTask = false;
    if (wasAwaited && failure !== null)
      throw failure.isFinal ? new Diverged(failure.message) : new Error(failure.message);
  }

  /** Starts the server unless it runs, and waits until it has read its WAL. */
  async #start(): Promise<Snapshot> {
    const { state } = await this.#guard({ type: "state" });
    if (state.task === null) this.#throwTaskFailure(state);
    if (state.hasRewoundWal) await this.#control.retainRewoundWal();
    if (state.server === null) await this.#guard({ type: "start" }, ENGINE_CALL_MS);
    const snapshot = await this.#poll(this.#waitMs, async () => {
      const now = await this.#look();
      return now.server === null ? null : now;
    });
    if (snapshot === null) throw new StillLoading();
    return snapshot;
  }

  /** Rewinds a standby that cannot stream from its primary otherwise. Returns whether it did. Throws `Diverged`. */
  async #rejoin(desired: DesiredEngineState, primary: Peer, snapshot: Snapshot): Promise<boolean> {
    const diagnosis = await this.#diagnose(desired, primary, snapshot);
    if (diagnosis.type === "follow") return false;
    if (diagnosis.type === "resync") throw new Diverged(diagnosis.reason);
    const { history, forkLsn } = diagnosis;
    this.#obstacle = null;
    await this.#control.checkpointPeer(primary.address, desired.replUser);
    await this.#runTask({
      type: "rewind",
      source: this.#connectionStringTo(primary, desired),
      history,
      forkLsn,
    });
    await this.#start();
    return true;
  }

  /** Finds out why a standby does not stream, and notes that for the reports. */
  async #diagnose({ replUser }: DesiredEngineState, primary: Peer, snapshot: Snapshot): Promise<Diagnosis> {
    const {
      guard: { wal },
      server,
    } = snapshot;
    const note = (reason: string | null, diagnosis: Diagnosis = { type: "follow" }): Diagnosis => {
      if (this.#applied?.desired.replicaSet?.master.uuid === primary.uuid)
        this.#obstacle = reason === null ? null : { reason, mustRejoin: diagnosis.type !== "follow" };
      return diagnosis;
    };
    if (wal === null || server === null || isStreamingFrom(snapshot, primary.address)) return note(null);
    const peer = await this.#control.inspectPeer(primary.address, replUser).catch(errorMessage);
    if (typeof peer === "string") return note(peer);
    if (peer.isInRecovery) return note("the primary does not accept writes yet");
    if (peer.major !== majorOf(server.version)) return note(`the primary runs PostgreSQL ${peer.major}`);
    const rejoin = rejoinOf({ ...wal, ...server }, peer);
    if (rejoin.type === "follow") return note(null);
    if (rejoin.type === "resync") return note(rejoin.reason, rejoin);
    return note("the replica has WAL that the primary lacks", { ...rejoin, history: peer.history });
  }

  /** A standby can get stuck at any time. Its report then says `diverged`, upon which it is configured again. */
  #watchStandby(snapshot: Snapshot): void {
    const desired = this.#applied?.desired;
    const primary = desired?.replicaSet?.master;
    if (this.#clock.monotonicMs() < this.#diagnoseAtMs) return;
    if (snapshot.server?.isPaused === true) void this.#guard({ type: "restartStandby" }).catch(() => {});
    if (desired === undefined || primary === undefined || primary.uuid === this.#options.uuid) return;
    this.#diagnoseAtMs = Infinity;
    void this.#diagnose(desired, primary, snapshot).finally(() => {
      this.#diagnoseAtMs = this.#clock.monotonicMs() + DIAGNOSE_EVERY_MS;
    });
  }

  async #beginPromotion({
    after,
    timeoutMs,
    lease,
    timeline,
  }: Parameters<Engine["promote"]>[0]): Promise<void> {
    const set = this.#applied?.desired.replicaSet;
    // The write quorum must be the current one from the first commit on.
    if (timeline !== undefined && set?.epoch?.term !== lease?.term)
      throw new NotCaughtUp("the replica is not configured yet");
    // A query would hold up the replay, and a session of the read port would become writable.
    await this.#control.endSessions().catch(() => {});
    const ready = await this.#poll(timeoutMs, async () => {
      const snapshot = await this.#look();
      const position = positionOf(snapshot);
      const isComplete = snapshot.server?.isReplayed === true && position !== null;
      return isComplete && TIMELINE_COMPARATOR.reaches(position, after ?? position) ? snapshot : null;
    });
    if (ready === null) throw new NotCaughtUp("the replica has not replayed all writes yet");
    // A promotion in this term was interrupted. The next election assigns a new timeline.
    if ((ready.guard.wal?.history.timeline ?? 0) >= (timeline ?? Infinity) && set?.peers.length !== 0)
      throw new Error("the replica has restarted during its promotion");
    await this.#awaitQuorumSetting();
    [this.#openServer, this.#isPromoting] = [null, true];
    if (lease !== undefined) void this.#control.storeLease(lease).catch(() => {});
    const { state } = await this.#guard({
      type: "promote",
      lease: lease ?? null,
      timeline: timeline ?? null,
    });
    if (state.primary === null) throw new EngineUnreachable("PostgreSQL is restarting");
  }

  /** Waits until a promoted server accepts the application's writes. Rejects with `EngineUnreachable` if that takes longer. */
  async #awaitOpen(timeoutMs: number): Promise<void> {
    const isOpen = await this.#poll(
      timeoutMs,
      async () => {
        this.#opening ??= this.#open()
          .catch(() => {})
          .finally(() => (this.#opening = null));
        await Promise.race([this.#opening, this.#clock.sleep(POLL_MS)]);
        return this.#openServer === null ? null : true;
      },
      0,
    );
    if (isOpen === null) throw new EngineUnreachable("PostgreSQL has not completed its promotion yet");
  }

  async #open(): Promise<void> {
    const { guard, server } = await this.#look();
    if (server?.isInRecovery !== false || guard.primary?.isEnding !== false)
      return this.#clock.sleep(POLL_MS);
    const desired = this.#applied?.desired;
    // A database that has its data and logins is better than none.
    if (desired !== undefined)
      await this.#control.applyCatalog(desired).catch((error: unknown) => {
        rethrowIfUnreachable(error);
        this.#warning = errorMessage(error);
      });
    [this.#openServer, this.#isPromoting] = [guard.server, false];
  }

  async #look(): Promise<Snapshot> {
    const { state: guard } = await this.#guard({ type: "state" });
    if (guard.server === null || guard.isRestarting || guard.task !== null) return { guard, server: null };
    const server = await this.#control.inspect();
    if (server?.isInRecovery === false || server?.hasRequestedWal === true) this.#loadedServer = guard.server;
    // The history file of a promotion may have appeared since the guard's reply.
    const isStale = server?.isInRecovery === false && this.#openServer === null;
    const current = isStale ? (await this.#guard({ type: "state" })).state : guard;
    return { guard: current, server: this.#loadedServer === guard.server ? server : null };
  }

  async #guard(request: GuardRequest, timeoutMs?: number): Promise<GuardReply> {
    const reply = await this.#control.guard(request, timeoutMs);
    if (reply.state.primary === null) this.#openServer = null;
    if (reply.error !== undefined) throw new Error(reply.error);
    return reply;
  }

  #rateOf({ server }: Snapshot): number {
    const atMs = this.#clock.monotonicMs();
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

  get #waitMs(): number {
    return this.#options.waitMs ?? ENGINE_RESPONSE_MS_MAX;
  }

  /** Returns the first result of `check` that is not null, or null after the timeout. */
  async #poll<T>(timeoutMs: number, check: () => Promise<T | null>, everyMs = POLL_MS): Promise<T | null> {
    const deadlineMs = this.#clock.monotonicMs() + timeoutMs;
    for (;;) {
      const result = await check();
      if (result !== null || this.#clock.monotonicMs() >= deadlineMs) return result;
      if (everyMs > 0) await this.#clock.sleep(everyMs);
    }
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(work);
    this.#queue = result.catch(() => undefined);
    return result;
  }
}
