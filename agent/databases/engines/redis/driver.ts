import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import type { Clock } from "#agent/ports/clock.ts";
import {
  NotCaughtUp,
  CfgRefused,
  Diverged,
  EngineUnreachable,
  RestartRequired,
  StillLoading,
  rethrowIfUnreachable,
  type Engine,
  type EngineDump,
  type Lease,
  type Peer,
  type Position,
  type DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import { POLL_MS } from "#shared/databases/ha/timing.ts";
import { ENGINE_RESPONSE_MS_MAX, ENGINE_CALL_MS, ENGINE_LEASE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import type { Access } from "./connection-credentials.ts";
import { tlsExpiryWarning } from "./tls-expiry.ts";
import { AppendOnlyFile, isInitialWritePending } from "./aof-toggle.ts";
import { RedisCommands, type ConfigFilesState } from "./typed-command-wrappers.ts";
import { RedisConnection, socketClient } from "./connection.ts";
import { pollDump, pollFlush, type DumpState } from "./save-to-disk.ts";
import { requireNoForeignData, replicateFrom } from "./set-replication-source.ts";
import { checkIncludes } from "./config-includes.ts";
import { isAtOrAfter } from "#shared/model/replication-positions.ts";
import {
  hasNeverConnected,
  isLoading,
  isVersionAtLeast,
  primaryOf,
  positionOf,
  hasReached,
  reportOf,
  type Info,
} from "./parse-info.ts";
import type { LeaseWatchdog } from "./lease-expiry.ts";
import {
  requirePeerAccess,
  missingLoginWarning,
  setDefaultUser,
  setUsers,
  type ListedUsers,
  otherWriters,
  redirectOtherWriters,
} from "./apply-acl-users.ts";
import type { RedisStateFile } from "./local-state.ts";
import { epochAt, withCurrentId, type Epochs } from "./replication-epochs.ts";
import {
  TRACKED_OPTIONS,
  PositionTracker,
  syncsEachWrite,
  type Tracked,
} from "./replication-position-tracker.ts";
import { APPEND_ONLY, optionsFor, optionsOf, type Options } from "./options.ts";
import { describeUnreplicatedWrites, isIdleAfter } from "./unreplicated-writes.ts";
import type { Ownership } from "./port-ownership.ts";
import { writeErrorOf } from "./predict-write-error.ts";
import {
  admitReplicas,
  allowScripts,
  becomeHeldPrimary,
  demote,
  isFenced,
  WRITABLE_STATE,
  saveConfig,
  fenceWrites,
  disconnectFormerWriters,
  scriptBlockingCommands,
  liftFence,
} from "./read-only-fence.ts";
import type { RedisContext } from "./driver-context-type.ts";
import { validateOptions, setOptions } from "./apply-options.ts";
import type { ClusterTls } from "./cluster-tls.ts";
import { evictUnauthenticated } from "./evict-unauthenticated.ts";
import { planStartOptions, type StartOptionPlan } from "./start-options.ts";
import { DATABASES_OPTION } from "#shared/databases/engines/redis/start-options.ts";
import { adaptRulesToVersion, usersOf } from "./acl-user-definitions.ts";
import { withSizedDefaults } from "./sized-defaults.ts";
import { SyncMonitor } from "./sync-monitor.ts";
import { reclaimDisk } from "./reclaim-disk.ts";
import { followerOptions, SourceLink } from "./source-link.ts";
import { closeSyncGate, isSyncGateClosed, withSyncPermission } from "./sync-gate.ts";
import type { ReportOf } from "#shared/model/engine-status.ts";

export { ClusterTls } from "./cluster-tls.ts";
export { readAccess } from "./connection-credentials.ts";
export { LeaseExpiry } from "./lease-expiry.ts";
export { whyNotIsolable } from "./isolation-check.ts";
export { UNMANAGED_OWNERSHIP, ManagedOwnership } from "./port-ownership.ts";
export { redisStateFile } from "./local-state.ts";
export { configFileOf, prepareStart, clearUpstream, prepareCustomStart } from "./startup-config.ts";

const POLL_INTERVAL_MS = 10;

const NOT_SAFE_OVER_TLS =
  "durability mode `safe` has no effect because muster cannot confirm writes to a Redis that uses your own TLS files; run `muster databases change NAME --durability fast`";

/** The driver's channels to Redis and its watchdog. The optional ones default to sockets. */
interface Deps {
  readonly clock: Clock;
  readonly createClient?: typeof socketClient;
  readonly isIdleAfter?: typeof isIdleAfter;
  readonly watchdog: LeaseWatchdog;
  /** Absent or null for a Redis that cannot use the cluster's TLS. */
  readonly tls?: ClusterTls | null;
}

interface RedisEngineOptions {
  /** The database's uuid. Assigned by the agent, because Redis has none of its own. */
  readonly uuid: string;
  readonly host: string;
  readonly port: number;
  /** Loads the credentials for a Redis that the operator set up. */
  readonly access: () => Promise<Access>;
  readonly ownership: Ownership;
  readonly localState: RedisStateFile;
  readonly defaults?: Options;
  /** Whether the agent prepares the Redis config file before each start. */
  readonly managesConfigFile?: boolean;
  /** Whether the agent chooses Redis's command line. */
  readonly ownsCommand?: boolean;
  readonly locate: Locate;
}

/**
 * Driver for one Redis (version 6 or later) started with a config file. The read-only fence sets
 * `min-replicas-to-write` to an unreachable value. Replicas and restarted members of a replica set stay fenced until
 * they are promoted.
 */
export class RedisEngine implements Engine {
  readonly promotesWithoutConfigure = true;
  readonly disk = { reclaim: (bytesMax: number) => this.#call(({ redis }) => reclaimDisk(redis, bytesMax)) };
  readonly #clock: Clock;
  readonly #uuid: string;
  readonly #localState: RedisStateFile;
  readonly #connection: RedisConnection;
  /** A separate connection, so that slow operations do not delay lease renewal. */
  readonly #leaseConnection: RedisConnection;
  readonly #watchdog: LeaseWatchdog;
  readonly #tls: ClusterTls | null;
  readonly #isIdleAfter: typeof isIdleAfter;
  readonly #options: RedisEngineOptions;
  readonly #appendOnlyFile: AppendOnlyFile;
  readonly #positionTracker: PositionTracker;
  /** The position that the current primary has published in its term. */
  #announced: { readonly term: number; readonly at: string } | null = null;
  #peers: readonly Peer[] = [];
  /** Unmanaged Redis users that have write permission. */
  #otherWriters: string[] = [];
  /** The options that wait for a restart of this Redis process. */
  #pending: { readonly runId: string; readonly names: readonly string[] } | null = null;
  readonly #sourceLink: SourceLink;
  readonly #syncMonitor = new SyncMonitor();
  readonly #listedUsers: ListedUsers = new Map();
  #warnings: readonly (string | null)[] = [];
  readonly #files: ConfigFilesState = { isDirty: true };
  readonly #dump: DumpState = { runId: null };
  readonly #flush: DumpState = { runId: null };

  constructor(deps: Deps, options: RedisEngineOptions) {
    this.#clock = deps.clock;
    this.#uuid = options.uuid;
    this.#watchdog = deps.watchdog;
    this.#tls = deps.tls ?? null;
    this.#isIdleAfter = deps.isIdleAfter ?? isIdleAfter;
    this.#options = options;
    this.#appendOnlyFile = new AppendOnlyFile(deps.clock, options.locate);
    this.#positionTracker = new PositionTracker(deps.clock, options.locate);
    this.#localState = options.localState;
    this.#sourceLink = new SourceLink(deps.clock);
    const requestExtraConnections = () => this.#watchdog.raiseClientLimit();
    const target = { ...options, createClient: deps.createClient ?? socketClient, requestExtraConnections };
    this.#connection = new RedisConnection(deps, target);
    this.#leaseConnection = new RedisConnection(deps, target);
  }

  report(): Promise<ReportOf<"redis">> {
    return this.#call(async (database) => {
      const { redis, localState } = database;
      const { configured } = await localState.read();
      const [info, fenced, options, isSyncPaused] = await Promise.all([
        redis.info(),
        isFenced(redis),
        redis.options(TRACKED_OPTIONS),
        isSyncGateClosed(redis),
      ]);
      const { start, ...tracked } = await this.#track(redis, info, fenced, options);
      const isConnected = info.get("master_link_status") === "up";
      if (isConnected || (primaryOf(info) === null && !fenced))
        await localState.change({ hasWritten: !isConnected }).catch(() => {});
      // Failures to toggle the append-only file are ignored here, because `configure` retries and reports them.
      if (!isLoading(info) && tracked.isEmptied !== true)
        await this.#reconcileAof(database, info).catch(rethrowIfUnreachable);
      await evictUnauthenticated(database, info).catch(rethrowIfUnreachable);
      const refuses = await writeErrorOf(redis, info);
      const pending = this.#pending?.runId === redis.runId ? this.#pending.names : [];
      const warnings = [
        this.#appendOnlyFile.problem,
        ...this.#warnings,
        this.#watchdog.warning ?? null,
        pending.length === 0
          ? null
          : `${pending.join(", ")} takes effect after a restart; run \`muster databases upgrade NAME\``,
        await this.#sourceLink.reconcile(database, info, { start, ...tracked }),
      ].filter((text) => text !== null);
      const warning = warnings.length === 0 ? null : warnings.join("; ");
      const known = { uuid: this.#uuid, configured, fenced, refuses, warning, start, peers: this.#peers };
      return {
        ...reportOf(info, { ...known, ...tracked }),
        ...tracked,
        ...(isSyncPaused && { isSyncPaused }),
        ...(await this.#syncMonitor.observe(redis, info, this.#clock.monotonicMs())),
        ...(this.#connection.hasOperatorTls ? { tls: true } : {}),
        ...(pending.length > 0 && { pendingOptions: [...pending] }),
        ...(this.#otherWriters.length > 0 && { otherWriters: this.#otherWriters }),
        ...(this.#sourceLink.obstacle !== null && { sourceObstacle: this.#sourceLink.obstacle }),
      };
    }, ENGINE_RESPONSE_MS_MAX);
  }

  validateOptions(cfg: DesiredEngineState["cfg"]): Promise<void> {
    return this.#call(async (database) => {
      const options = optionsOf(cfg);
      const version = (await database.redis.info()).get("redis_version") ?? "";
      if (this.#tls !== null && "tls-replication" in options && !isVersionAtLeast(version, "6.2"))
        throw new CfgRefused("tls-replication", "TLS needs Redis 6.2 or later");
      await validateOptions(database, (await this.#planStartOptions(database, options)).running);
    });
  }

  async configure(desired: DesiredEngineState): Promise<readonly string[]> {
    if (desired.replicaSet?.tls !== undefined && this.#tls === null)
      throw new CfgRefused("tls", "muster sets up TLS only for a Redis that it starts with its own command");
    await this.#tls?.renew(desired.replicaSet);
    return this.#call(async (database) => {
      const effective = this.#connection.hasOperatorTls ? withDirectWrites(desired) : desired;
      const { user, replicaSet } = effective;
      const { ownUser } = await database.localState.read();
      const { host, port, defaults = {}, managesConfigFile = false, locate } = this.#options;
      const given = optionsFor(effective, defaults);
      // This also notes what a restarted Redis has loaded, before any option changes its files.
      const info = await this.#requireData(database.redis);
      const options =
        this.#options.ownsCommand === true
          ? withSizedDefaults(given, info, this.#appendOnlyFile.problem)
          : given;
      const version = info.get("redis_version") ?? "";
      const previousPasswords =
        desired.previousPasswords?.filter(({ untilMs }) => untilMs > this.#clock.now()) ?? [];
      const users = adaptRulesToVersion(
        version,
        usersOf({ ...effective, previousPasswords }, ownUser ?? undefined),
      );
      const file = info.get("config_file") ?? "";
      if (file === "")
        throw new CfgRefused(
          "config_file",
          "Redis was started without a configuration file and would lose its settings on restart; start it with one",
        );
      const included = managesConfigFile ? null : await checkIncludes(file, locate);
      await requirePeerAccess(database, effective, options);
      const following = replicaSet?.source && followerOptions(version);
      const running = await this.#setStartOptions(database, { ...options, ...following }, replicaSet);
      const changed = [...(await setOptions(database, running, this.#appendOnlyFile))];
      await this.#setMembership(database, effective);
      changed.push(
        ...(await setUsers(database, users, this.#listedUsers)),
        ...(await setDefaultUser(database, user, options)),
        ...(await this.#sourceLink.configure(database, replicaSet?.source ?? null)),
        ...((await this.#tls?.apply(database, replicaSet)) ?? []),
        ...(await this.#completeAof(database)),
        ...(await withSyncPermission(database.redis, effective, () =>
          this.#setPrimary(database, replicaSet),
        )),
      );
      await database.localState.change({ set: replicaSet?.uuid ?? null });
      const { login, tls } = await this.#connection.access();
      this.#otherWriters = await otherWriters(database, login);
      const others = { names: this.#otherWriters, agent: login };
      const bypass =
        effective === desired ? await redirectOtherWriters(database, effective, others) : NOT_SAFE_OVER_TLS;
      const hindrance = replicaSet && (await this.#whyWatchdogIsHindered(database));
      this.#warnings = [
        await missingLoginWarning(database, effective, options),
        bypass,
        included,
        hindrance,
        await tlsExpiryWarning({ host, port, tls }, this.#clock.now()),
      ];
      this.#peers = replicaSet === null ? [] : [replicaSet.master, ...replicaSet.peers];
      await this.#save(database);
      changed.push(...(await this.#reconcileAof(database, await database.redis.info())));
      await database.localState.change({ configured: true });
      // Open the lease connection in advance, so that connecting does not delay a promotion.
      if (replicaSet !== null)
        this.#leaseConnection.run(ENGINE_LEASE_RESPONSE_MS_MAX, async () => {}).catch(() => {});
      return [...new Set(changed)];
    });
  }

  /** Does nothing: Redis loads its data at startup. */
  async load(): Promise<void> {}

  fenceWrites(): Promise<Position | null> {
    return this.#call(async (database) => {
      const { promotion, alone } = await database.localState.read();
      const hasRestarted = promotion !== null && promotion.runId !== database.redis.runId;
      const { isDirty } = this.#files;
      await fenceWrites(database);
      // Saving Redis's config may fail on a full disk: a set member's file has had the fence since before any write.
      if (alone || isDirty) await this.#save(database).catch(rethrowIfUnreachable);
      if (hasRestarted) return null;
      const info = await database.redis.info();
      const { start, isEmptied } = await this.#track(database.redis, info, true);
      if (isLoading(info) || isEmptied === true) return null;
      if (start !== null) return start.isAll ? start.position : null;
      return positionOf(info);
    });
  }

  /** `REPLICAOF NO ONE` would change the replication id, by which the election compares the replicas. */
  stopConfirming(): Promise<void> {
    return this.#call(async (database) => {
      const { redis } = database;
      const source = primaryOf(await this.#requireData(redis));
      if (source === null) await fenceWrites(database);
      await closeSyncGate(redis);
      if (source !== null) await redis.reconnectTo(source);
      // A config file that the agent manages always has the gate closed.
      if (this.#options.managesConfigFile !== true) await this.#save(database);
    });
  }

  promote(options: Parameters<Engine["promote"]>[0]): Promise<void> {
    const { lease } = options;
    return this.#call(async (database) => {
      const { redis } = database;
      await this.#requireData(redis);
      // An interrupted promotion had reached the position, and has changed the replication id since.
      const { next } = (await database.localState.read()).epochs;
      const isResumed =
        next?.runId !== undefined && next.term === lease?.term && next.runId === database.redis.runId;
      if (options.after !== null && !isResumed)
        await this.#waitForPosition(redis, options.after, options.timeoutMs);
      const isOpen = primaryOf(await redis.identity()) === null && !(await isFenced(redis));
      if (isOpen && lease === undefined) return database.localState.change({ hasWritten: true });
      await fenceWrites(database, { holds: lease !== undefined });
      await this.#completeAof(database);
      if (lease !== undefined) await this.#beginTerm(database, lease.term);
      await becomeHeldPrimary(redis);
      const info = await redis.info();
      // Save the config before the first write. Otherwise Redis could restart as a replica and replace its writes with
      // the former primary's data. The new term is recorded meanwhile, because clients are waiting.
      await Promise.all([this.#track(redis, info, true), this.#save(database)]);
      if (lease !== undefined) await this.#takeLease(database, lease);
      await this.#enableWrites(database);
      // The watchdog renews the lease by itself only once it knows of the promotion.
      if (lease !== undefined) void this.#watchdog.send(lease).catch(() => {});
    }, ENGINE_CALL_MS + options.timeoutMs);
  }

  async renewLease(lease: Lease): Promise<boolean> {
    // Send the lease to the watchdog first, because Redis may be busy for longer than the lease lasts.
    const isSameTerm = (await this.#localState.read()).promotion?.term === lease.term;
    if (isSameTerm) await this.#sendLeaseOrFence(lease);
    return this.#call(
      async (database) => {
        const { promotion } = await database.localState.read();
        if (!isSameTerm || promotion?.term !== lease.term) return false;
        if (promotion.runId !== database.redis.runId) return false;
        const fenced = await isFenced(database.redis);
        if (!fenced && this.#watchdog.isReady) return true;
        // Arming also lets a restarted watchdog connect at `maxclients`.
        const isArmed = await this.#watchdog.isArmed(database.redis, lease);
        // The lease had expired, or the promotion was interrupted before it enabled writes.
        if (fenced && isArmed) await this.#enableWrites(database);
        return true;
      },
      ENGINE_LEASE_RESPONSE_MS_MAX,
      this.#leaseConnection,
    );
  }

  /** Clients that reconnect while Redis still reports `role:master` are disconnected again on demotion. */
  disconnectWriters(): Promise<void> {
    return this.#call(async ({ redis, localState }) => {
      if ((await localState.read()).hasWriters && (await isFenced(redis))) await redis.disconnectClients();
    });
  }

  flush(): Promise<boolean> {
    return this.#call(({ redis }) => pollFlush(redis, this.#flush));
  }

  dump(): Promise<EngineDump | null> {
    return this.#call(({ redis }) => pollDump(redis, this.#dump, this.#options.locate));
  }

  /** The file needs no release: Redis writes each dump to a new file, which then replaces the previous one. */
  async releaseDump(): Promise<void> {
    this.#dump.runId = null;
  }

  async resetDataState(): Promise<void> {
    this.#positionTracker.reset();
    await this.#localState.change({ promotion: null, sourcePosition: null, sourceSyncs: 0 });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#connection[Symbol.asyncDispose]();
    await this.#localState.flushed();
    await this.#leaseConnection[Symbol.asyncDispose]();
    await this.#watchdog[Symbol.asyncDispose]();
  }

  #call<T>(
    work: (database: RedisContext) => Promise<T>,
    timeoutMs = ENGINE_CALL_MS,
    connection = this.#connection,
  ): Promise<T> {
    return connection.run(timeoutMs, (send, runId) =>
      work({ redis: new RedisCommands(send, this.#files, runId), localState: this.#localState }),
    );
  }

  async #enableWrites(database: RedisContext): Promise<void> {
    await admitReplicas(database);
    await this.#track(database.redis, await database.redis.info(), false);
    await liftFence(database);
  }

  async #takeLease(database: RedisContext, lease: Lease): Promise<void> {
    const promotion = { term: lease.term, runId: database.redis.runId };
    const [isArmed] = await Promise.all([
      this.#watchdog.send(lease).then(() => this.#watchdog.isArmed(database.redis, lease)),
      database.localState.change({ promotion, ...WRITABLE_STATE }),
    ]);
    if (isArmed) return;
    const cause = await this.#whyWatchdogIsHindered(database);
    throw new EngineUnreachable(
      cause ?? "the expiry time of the primary lease could not be set for this Redis",
    );
  }

  /** A Redis that muster starts with its own command has all commands. */
  async #whyWatchdogIsHindered({ redis }: RedisContext): Promise<string | null> {
    return this.#options.ownsCommand === true ? null : redis.whyWatchdogIsHindered();
  }

  /** Fences Redis if the watchdog is unreachable, because nothing would stop writes if the agent died. */
  async #sendLeaseOrFence(lease: Lease): Promise<void> {
    try {
      await this.#watchdog.send(lease);
    } catch (error) {
      await this.fenceWrites();
      throw error;
    }
  }

  #planStartOptions(database: RedisContext, options: Options): Promise<StartOptionPlan> {
    return this.#options.ownsCommand === true
      ? planStartOptions(database, options)
      : Promise.resolve({ running: options, next: {}, pending: [] });
  }

  /**
   * Stores the options for Redis's next start, and returns those for now. Throws `RestartRequired` for a new Redis, and
   * for one whose next primary may use logical databases that it lacks: it would apply their writes to another one.
   */
  async #setStartOptions(
    database: RedisContext,
    options: Options,
    set: DesiredEngineState["replicaSet"],
  ): Promise<Options> {
    const { redis, localState } = database;
    const { running, next, pending } = await this.#planStartOptions(database, options);
    await localState.change({ startOptions: next });
    this.#pending = { runId: redis.runId, names: pending };
    if (pending.length === 0) return running;
    const isRepointed =
      set !== null &&
      set.master.uuid !== this.#uuid &&
      primaryOf(await redis.identity()) !== set.master.address;
    if (!(await localState.read()).configured || (isRepointed && pending.includes(DATABASES_OPTION)))
      throw new RestartRequired(`the replica restarts to apply ${pending.join(", ")}`);
    return running;
  }

  /** Persists the replica set settings that determine how Redis's config files are written. */
  async #setMembership(
    { localState }: RedisContext,
    { user, replUser, replicaSet }: DesiredEngineState,
  ): Promise<void> {
    const before = await localState.read();
    const alone = replicaSet === null;
    const replicationUser = replUser === null || replUser.name === user?.name ? null : replUser.name;
    if (before.alone === alone && before.replicationUser === replicationUser) return;
    this.#files.isDirty = true;
    await localState.change({ alone, replicationUser });
  }

  async #setPrimary(
    database: RedisContext,
    set: DesiredEngineState["replicaSet"],
  ): Promise<readonly string[]> {
    const { redis } = database;
    if (set === null) {
      await this.#watchdog.release();
      return [
        ...(await replicateFrom(redis, null)),
        ...(await liftFence(database)),
        ...(await admitReplicas(database)),
      ];
    }
    if (set.isOff === true) {
      await fenceWrites(database);
      const changed = await demote(database, null);
      await this.#watchdog.release();
      return changed;
    }
    if (set.source !== undefined) {
      await fenceWrites(database);
      return demote(database, set.source.address);
    }
    const { epoch, from = "" } = set;
    if (epoch?.at !== undefined) this.#announced = { term: epoch.term, at: epoch.at };
    if (set.master.uuid === this.#uuid) return [];
    await requireNoForeignData(database, set);
    await fenceWrites(database);
    await this.#requireNotDiverged(database, set).catch(async (error: unknown) => {
      await disconnectFormerWriters(database);
      throw error;
    });
    if (epoch !== undefined) await this.#expectTerm(redis, { term: epoch.term, from });
    const changed = await demote(database, set.master.address);
    await allowScripts(database); // Scripts cannot write on a replica.
    await this.#watchdog.release();
    return [...changed, ...(await admitReplicas(database))];
  }

  /** Throws `Diverged` if a former primary may have unreplicated writes, which a resync would silently drop. */
  async #requireNotDiverged(
    { redis, localState }: RedisContext,
    { master, from }: NonNullable<DesiredEngineState["replicaSet"]>,
  ): Promise<void> {
    const info = await redis.info();
    const { hasWritten: mayDiffer, sealedAt: fencedAt } = await localState.read();
    const isReplica = primaryOf(info) !== null && !hasNeverConnected(info);
    if (from === undefined || !mayDiffer || isReplica || primaryOf(info) === master.address) return;
    const { start } = await this.#track(redis, info, true);
    const { host, port } = this.#options;
    const target = { host, port, ...(await this.#connection.access()) };
    const writes = await describeUnreplicatedWrites({ info, start, fencedAt }, from, (after) =>
      this.#isIdleAfter(target, info, after),
    );
    if (writes !== null) throw new Diverged(`${writes} that ${master.address} lacks`);
    await localState.change({ hasWritten: false });
  }

  /** Records the data's term and offset, and returns what Redis cannot report about them itself. */
  async #track(redis: RedisCommands, info: Info, fenced: boolean, options?: Options): Promise<Tracked> {
    const { epochs: before, firstAppending } = await this.#localState.read();
    const epochs = isLoading(info) ? before : withCurrentId(before, info, this.#announced);
    // On a full disk the epochs stay in memory.
    if (epochs !== before) await this.#localState.change({ epochs }).catch(() => {});
    return this.#positionTracker.observe({
      info,
      options: options ?? (await redis.options(TRACKED_OPTIONS)),
      fenced,
      epochs,
      hasUnsavedAof: firstAppending !== null,
    });
  }

  /** Throws `StillLoading` while Redis does not have its data in memory. */
  async #requireData(redis: RedisCommands): Promise<Info> {
    const [info, fenced, options] = await Promise.all([
      redis.info(),
      isFenced(redis),
      redis.options(TRACKED_OPTIONS),
    ]);
    const { isEmptied } = await this.#track(redis, info, fenced, options);
    if (isLoading(info) || isEmptied === true) throw new StillLoading();
    return info;
  }

  /** Assigns the next new replication id to a term. */
  async #expectTerm(redis: RedisCommands, next: NonNullable<Epochs["next"]>): Promise<void> {
    await this.#track(redis, await redis.info(), true);
    const { epochs } = await this.#localState.read();
    try {
      await this.#localState.change({ epochs: { ...epochs, next } });
    } catch (error) {
      // A term that exists only in memory would replace the checkpoint, and be forgotten when the agent restarts.
      await this.#localState.change({ epochs }).catch(() => {});
      throw error;
    }
  }

  /** Makes a fenced Redis a primary, with a replication id that no other term has. */
  async #beginTerm(database: RedisContext, term: number): Promise<void> {
    const { redis, localState } = database;
    await this.#expectTerm(redis, { term, from: "", runId: database.redis.runId });
    if (primaryOf(await redis.identity()) !== null) return;
    const current = epochAt((await localState.read()).epochs, positionOf(await redis.info()));
    if ((current?.term ?? term) !== term) await redis.renewReplicationId(this.#options);
  }

  async #waitForPosition(redis: RedisCommands, position: Position, timeoutMs: number): Promise<void> {
    let info = await redis.info();
    if (hasReached(info, position)) return;
    const { start } = await this.#track(redis, info, await isFenced(redis));
    if (start !== null && isAtOrAfter(start.position, position)) return;
    const endMs = this.#clock.monotonicMs() + timeoutMs;
    while (!hasReached((info = await redis.info()), position)) {
      if (this.#clock.monotonicMs() >= endMs)
        throw new NotCaughtUp(
          `the replica is at position ${positionOf(info)} and has not reached ${position}`,
        );
      await this.#clock.sleep(POLL_INTERVAL_MS);
    }
  }

  /** Advances a pending change of the append-only file. Returns the names of changed options. */
  async #reconcileAof(database: RedisContext, info: Info): Promise<readonly string[]> {
    const { isDirty } = this.#files;
    const step = await this.#appendOnlyFile.reconcile(database, info);
    const needsSave = step === "complete" || step === "off";
    this.#files.isDirty = isDirty || needsSave;
    if (needsSave) await this.#save(database);
    return step === "on" || step === "off" ? [APPEND_ONLY] : [];
  }

  /**
   * The proxy counts a Redis as durable once its append-only file is complete, but a restart loads that file only if the
   * config enables it. So this comes before replication. Data too large for the wait takes longer still to replicate.
   */
  async #completeAof(database: RedisContext): Promise<readonly string[]> {
    const { redis } = database;
    if (!syncsEachWrite(await redis.options(["appendfsync"]))) return [];
    const endMs = this.#clock.monotonicMs() + POLL_MS;
    const changed = await this.#reconcileAof(database, await redis.info());
    while ((await isInitialWritePending(database, await redis.info())) && this.#clock.monotonicMs() < endMs) {
      await this.#clock.sleep(POLL_INTERVAL_MS);
      await this.#reconcileAof(database, await redis.info());
    }
    return changed;
  }

  async #save(database: RedisContext): Promise<void> {
    if (!this.#files.isDirty) return;
    await saveConfig(database, this.#options.managesConfigFile);
    this.#watchdog.setFenceCommands(await scriptBlockingCommands(database.redis));
    this.#files.isDirty = false;
  }
}

/** The proxy cannot confirm writes inside the operator's TLS, so requiring the proxy port would stop all writes. */
function withDirectWrites(desired: DesiredEngineState): DesiredEngineState {
  if (desired.replicaSet?.writesViaPort !== true) return desired;
  const { writesViaPort: _, ...replicaSet } = desired.replicaSet;
  return { ...desired, replicaSet };
}
