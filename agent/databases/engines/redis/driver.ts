import type { Locate } from "#agent/databases/engines/locate.ts";
import type { Clock } from "#agent/ports/clock.ts";
import {
  Behind,
  CfgRefused,
  Diverged,
  EngineUnreachable,
  unlessUnreachable,
} from "#agent/databases/engines/engine.ts";
import type {
  Engine,
  EngineDump,
  EngineReport,
  Lease,
  Peer,
  Position,
  WantedEngine,
} from "#agent/databases/engines/engine.ts";
import { ENGINE_ANSWER_MS_MAX, ENGINE_CALL_MS, ENGINE_LEASE_ANSWER_MS_MAX } from "#shared/lib/limits.ts";
import type { Access } from "./access.ts";
import { AppendOnlyFile } from "./append-only.ts";
import { RedisCommands } from "./commands.ts";
import type { FilesState } from "./commands.ts";
import { RedisConnection } from "./connection.ts";
import { dumped, hasWritten, type DumpState } from "./dump.ts";
import { keepOwnData, replicateFrom } from "./following.ts";
import { noteForSeal, ROOM, tellGuard } from "./guard.ts";
import { judgeIncluded } from "./included.ts";
import { isBeyond, isUnconnected, masterOf, positionOf, reaches, reportOf } from "./info.ts";
import type { Info, Start } from "./info.ts";
import { LeaseEnd } from "./lease-end.ts";
import {
  demandWayIn,
  evictUnauthenticated,
  lacksLogin,
  setDefaultUser,
  setReplicationLogin,
  setUsers,
  otherWriters,
  redirectOtherWriters,
} from "./logins.ts";
import type { RedisMemory } from "./memory.ts";
import { NOTED_BY, NotedPosition } from "./noted-position.ts";
import { APPEND_ONLY, optionsFor, optionsOf, type Options } from "./options.ts";
import { ownWrites } from "./own-writes.ts";
import type { Ownership } from "./ownership.ts";
import { refusalOf } from "./refusal.ts";
import {
  admitReplicas,
  allowScripts,
  isSealed,
  OPENED,
  save,
  seal,
  sendWritersAway,
  silencing,
  unseal,
} from "./seal.ts";
import type { Database } from "./database.ts";
import { judgeOptions, setOptions } from "./set-options.ts";
import { isIdleAfter } from "./tail.ts";
import { inWordsOf, usersOf } from "./users.ts";

export { accessBy } from "./access.ts";
export { GUARD_FILE, setAside } from "./guard.ts";
export { whyNotIsolable } from "./isolation.ts";
export { ADOPTED, OwnRedis } from "./ownership.ts";
export { redisMemory } from "./memory.ts";
export { fileOf, prepareStart, startAlone, startAsWritten } from "./start.ts";

/** Interval between position checks while a promotion waits for the replica to catch up. */
const POSITION_EVERY_MS = 10;

const NOT_SAFE_OVER_TLS =
  "it speaks TLS, so its writes cannot be confirmed and are not safe: muster databases change NAME --promise fast";

interface RedisEngineOptions {
  /** Assigned by the agent, because Redis has no uuid of its own. */
  readonly uuid: string;
  readonly host: string;
  readonly port: number;
  /** Loads the credentials for a Redis that the operator set up. */
  readonly access: () => Promise<Access>;
  readonly ownership: Ownership;
  readonly memory: RedisMemory;
  /** Working directory of the lease watchdog (guard.sh). Without one, Redis cannot take a lease. */
  readonly guardFolder?: string;
  /** Option values used unless `cfg` overrides them. */
  readonly defaults?: Options;
  /** Whether the agent prepares the Redis config file before each start. */
  readonly keepsFile?: boolean;
  readonly locate: Locate;
  readonly callMs?: number;
}

/**
 * Driver for one Redis (version 6 or later) started with a config file. The read-only fence sets
 * `min-replicas-to-write` to an unreachable value. Replicas and restarted members of a replica set stay fenced until
 * they are promoted.
 */
export class RedisEngine implements Engine {
  readonly promotesAsItIs = true;
  readonly #clock: Clock;
  readonly #uuid: string;
  readonly #callMs: number;
  readonly #memory: RedisMemory;
  readonly #place: { readonly host: string; readonly port: number };
  readonly #connection: RedisConnection;
  /** A separate connection, so that slow operations do not delay lease renewal. */
  readonly #leaseConnection: RedisConnection;
  readonly #guardFolder: string | null;
  readonly #leaseEnd: LeaseEnd;
  readonly #defaults: Options;
  readonly #appendOnlyFile: AppendOnlyFile;
  readonly #noted: NotedPosition;
  #peers: readonly Peer[] = [];
  /** Unmanaged Redis users that have write permission. */
  #otherWriters: string[] = [];
  #advice: readonly (string | null)[] = [];
  readonly #keepsFile: boolean;
  readonly #locate: Locate;
  readonly #files: FilesState = { behind: true };
  readonly #dump: DumpState = { begun: false };

  constructor(deps: { readonly clock: Clock }, options: RedisEngineOptions) {
    this.#clock = deps.clock;
    this.#uuid = options.uuid;
    this.#callMs = options.callMs ?? ENGINE_CALL_MS;
    this.#guardFolder = options.guardFolder ?? null;
    this.#leaseEnd = new LeaseEnd(deps, this.#guardFolder);
    this.#defaults = options.defaults ?? {};
    this.#keepsFile = options.keepsFile === true;
    this.#appendOnlyFile = new AppendOnlyFile(deps.clock);
    this.#noted = new NotedPosition(deps.clock, options.locate);
    this.#locate = options.locate;
    this.#memory = options.memory;
    const { host, port, access, ownership } = options;
    this.#place = { host, port };
    const askForRoom = () => this.#guardFolder !== null && tellGuard(this.#guardFolder, ROOM);
    const place = { host, port, access, ownership, memory: this.#memory, askForRoom };
    this.#connection = new RedisConnection(deps, place);
    this.#leaseConnection = new RedisConnection(deps, place);
  }

  report(): Promise<EngineReport> {
    return this.#call(
      async (database) => {
        const { redis, memory } = database;
        const { configured } = await memory.read();
        const [info, sealed] = await Promise.all([redis.info(), isSealed(redis)]);
        const start = await this.#startOf(redis, info, sealed);
        const isConnected = info.get("master_link_status") === "up";
        if (isConnected || (masterOf(info) === null && !sealed))
          await memory.change({ hasWritten: !isConnected }).catch(() => {});
        // Failures are ignored here, because `configure` retries and reports them.
        await this.#settle(database, info).catch(unlessUnreachable);
        await evictUnauthenticated(database, info).catch(unlessUnreachable);
        const refuses = await refusalOf(redis, info);
        const warnings = [this.#appendOnlyFile.problem, ...this.#advice].filter((text) => text !== null);
        const warning = warnings.length === 0 ? null : warnings.join("; ");
        const known = { uuid: this.#uuid, configured, sealed, refuses, warning, start, peers: this.#peers };
        return {
          ...reportOf(info, known),
          ...(this.#connection.isSecure ? { tls: true } : {}),
          ...(this.#otherWriters.length > 0 && { otherWriters: this.#otherWriters }),
        };
      },
      Math.min(this.#callMs, ENGINE_ANSWER_MS_MAX),
    );
  }

  judge(cfg: WantedEngine["cfg"]): Promise<void> {
    return this.#call((database) => judgeOptions(database, optionsOf(cfg)));
  }

  configure(desired: WantedEngine): Promise<readonly string[]> {
    return this.#call(async (database) => {
      const wanted = this.#connection.isSecure ? withDirectWrites(desired) : desired;
      const { user, replUser, replicaSet } = wanted;
      const { ownUser } = await database.memory.read();
      const options = optionsFor(wanted, this.#defaults);
      const info = await database.redis.info();
      const users = inWordsOf(info.get("redis_version") ?? "", usersOf(wanted, ownUser ?? undefined));
      const file = info.get("config_file") ?? "";
      if (file === "")
        throw new CfgRefused("config_file", "Redis was started without one and would forget everything");
      const included = this.#keepsFile ? null : await judgeIncluded(file, this.#locate);
      await demandWayIn(database, wanted, options);
      const changed = [...(await setOptions(database, options, this.#appendOnlyFile))];
      await this.#setMembership(database, wanted);
      changed.push(
        ...(await setUsers(database, users)),
        ...(await setDefaultUser(database, user, options)),
        ...(await setReplicationLogin(database, replUser)),
        ...(await this.#setMaster(database, replicaSet)),
      );
      await database.memory.change({ set: replicaSet?.uuid ?? null });
      const { login } = await this.#connection.access();
      this.#otherWriters = await otherWriters(database, login);
      const others = { names: this.#otherWriters, agent: login };
      const bypass =
        wanted === desired ? await redirectOtherWriters(database, wanted, others) : NOT_SAFE_OVER_TLS;
      this.#advice = [await lacksLogin(database, wanted, options), bypass, included];
      this.#peers = replicaSet === null ? [] : [replicaSet.master, ...replicaSet.peers];
      await this.#save(database);
      changed.push(...(await this.#settle(database, await database.redis.info())));
      await database.memory.change({ configured: true });
      // Open the lease connection in advance, so that connecting does not delay a promotion.
      if (replicaSet !== null && this.#guardFolder !== null)
        this.#leaseConnection.during(ENGINE_LEASE_ANSWER_MS_MAX, async () => {}).catch(() => {});
      return [...new Set(changed)];
    });
  }

  /** Does nothing: Redis loads its data at startup. */
  async load(): Promise<void> {}

  seal(): Promise<Position | null> {
    return this.#call(async (database) => {
      const { promotion, alone } = await database.memory.read();
      const hasRestarted = promotion !== null && promotion.runId !== (await runIdOf(database));
      const { behind } = this.#files;
      await seal(database);
      // A set member's config file has the fence before any write is accepted, so a full disk is harmless here.
      if (alone || behind) await this.#save(database).catch(unlessUnreachable);
      if (hasRestarted) return null;
      const info = await database.redis.info();
      const start = await this.#startOf(database.redis, info, true);
      if (start !== null) return start.isAll ? start.position : null;
      return positionOf(info);
    });
  }

  promote(options: Parameters<Engine["promote"]>[0]): Promise<void> {
    const { lease } = options;
    return this.#call(async (database) => {
      const { redis } = database;
      if (options.after !== null) await this.#reach(redis, options.after, options.timeoutMs);
      const isOpen = masterOf(await redis.info()) === null && !(await isSealed(redis));
      if (isOpen && lease === undefined) return database.memory.change({ hasWritten: true });
      await seal(database);
      await replicateFrom(redis, null);
      // Save the config before the first write. Otherwise Redis could restart as a replica and replace its writes with
      // the former primary's data.
      await this.#save(database);
      if (lease !== undefined) await this.#take(database, lease);
      await this.#open(database);
    }, this.#callMs + options.timeoutMs);
  }

  async prolong(lease: Lease): Promise<boolean> {
    // Send the lease to the watchdog first, because Redis may be busy for longer than the lease lasts.
    const isTold = (await this.#memory.read()).promotion?.term === lease.term;
    if (isTold) await this.#tellOrSeal(lease);
    return this.#call(
      async (database) => {
        const { promotion } = await database.memory.read();
        if (!isTold || promotion?.term !== lease.term) return false;
        if (promotion.runId !== (await runIdOf(database))) return false;
        if ((await isSealed(database.redis)) && (await this.#leaseEnd.isArmed(database.redis, lease))) {
          // The promotion may have been interrupted before it enabled writes.
          await this.#open(database);
        }
        return true;
      },
      ENGINE_LEASE_ANSWER_MS_MAX,
      this.#leaseConnection,
    );
  }

  /** Clients that reconnect while Redis still reports `role:master` are disconnected again on demotion. */
  dismissWriters(): Promise<void> {
    return this.#call(async ({ redis, memory }) => {
      if ((await memory.read()).hasWriters && (await isSealed(redis))) await redis.endClients();
    });
  }

  writeOut(): Promise<boolean> {
    return this.#call(({ redis }) => hasWritten(redis, this.#dump));
  }

  dump(): Promise<EngineDump | null> {
    return this.#call(({ redis }) => dumped(redis, this.#dump, this.#locate));
  }

  /** Does nothing: Redis writes each dump to a new file, which then replaces the previous one. */
  async releaseDump(): Promise<void> {}

  async forget(): Promise<void> {
    this.#noted.forget();
    await this.#memory.change({ promotion: null });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#connection[Symbol.asyncDispose]();
    await this.#memory.written();
    await this.#leaseConnection[Symbol.asyncDispose]();
  }

  #call<T>(
    work: (database: Database) => Promise<T>,
    timeoutMs = this.#callMs,
    connection = this.#connection,
  ): Promise<T> {
    return connection.during(timeoutMs, (send) =>
      work({ redis: new RedisCommands(send, this.#files), memory: this.#memory }),
    );
  }

  async #open(database: Database): Promise<void> {
    await admitReplicas(database);
    await this.#noted.begins(await database.redis.options(NOTED_BY)).catch(unlessUnreachable);
    await unseal(database);
  }

  async #take(database: Database, lease: Lease): Promise<void> {
    const promotion = { term: lease.term, runId: await runIdOf(database) };
    const [isArmed] = await Promise.all([
      this.#leaseEnd.tell(lease).then(() => this.#leaseEnd.isArmed(database.redis, lease)),
      database.memory.change({ promotion, ...OPENED }),
    ]);
    if (!isArmed) throw new EngineUnreachable("this Redis could not be told when its lease ends");
  }

  /** Fences Redis if the watchdog is unreachable, because nothing would stop writes if the agent died. */
  async #tellOrSeal(lease: Lease): Promise<void> {
    try {
      await this.#leaseEnd.tell(lease);
    } catch (error) {
      await this.seal();
      throw error;
    }
  }

  /** Persists the replica set settings that determine how Redis's config files are written. */
  async #setMembership({ memory }: Database, { user, replUser, replicaSet }: WantedEngine): Promise<void> {
    const before = await memory.read();
    const alone = replicaSet === null;
    const replicationUser = replUser === null || replUser.name === user?.name ? null : replUser.name;
    if (before.alone === alone && before.replicationUser === replicationUser) return;
    this.#files.behind = true;
    await memory.change({ alone, replicationUser });
  }

  async #setMaster(database: Database, set: WantedEngine["replicaSet"]): Promise<readonly string[]> {
    const { redis } = database;
    if (set === null) {
      return [
        ...(await replicateFrom(redis, null)),
        ...(await unseal(database)),
        ...(await admitReplicas(database)),
      ];
    }
    if (set.isOff === true) {
      await seal(database);
      const changed = await replicateFrom(redis, null);
      await sendWritersAway(database);
      return changed;
    }
    if (set.master.uuid === this.#uuid) return [];
    await keepOwnData(database, set);
    await seal(database);
    await this.#demandNothingOwn(database, set).catch(async (error: unknown) => {
      await sendWritersAway(database);
      throw error;
    });
    const changed = await replicateFrom(redis, set.master.address);
    await allowScripts(database); // Scripts cannot write on a replica.
    await sendWritersAway(database);
    return [...changed, ...(await admitReplicas(database))];
  }

  /**
   * Throws `Diverged` if a former primary may have writes that the current one lacks, because a resync would silently
   * discard them.
   */
  async #demandNothingOwn(
    { redis, memory }: Database,
    { master, from }: NonNullable<WantedEngine["replicaSet"]>,
  ): Promise<void> {
    const info = await redis.info();
    const { hasWritten: mayDiffer, sealedAt } = await memory.read();
    const isReplica = masterOf(info) !== null && !isUnconnected(info);
    if (from === undefined || !mayDiffer || isReplica || masterOf(info) === master.address) return;
    const start = await this.#startOf(redis, info, true);
    const place = { ...this.#place, access: await this.#connection.access() };
    const writes = await ownWrites({ info, start, sealedAt }, from, (after) =>
      isIdleAfter(place, info, after),
    );
    if (writes !== null) throw new Diverged(`${writes} that ${master.address} lacks`);
    await memory.change({ hasWritten: false });
  }

  /** Returns the position that a restarted Redis loaded, if Redis cannot report it itself. */
  async #startOf(redis: RedisCommands, info: Info, sealed: boolean): Promise<Start | null> {
    try {
      return await this.#noted.look(info, await redis.options(NOTED_BY), sealed);
    } catch (error) {
      unlessUnreachable(error); // Fall back to the position that Redis reports.
      return null;
    }
  }

  async #reach(redis: RedisCommands, position: Position, timeoutMs: number): Promise<void> {
    const start = await this.#startOf(redis, await redis.info(), await isSealed(redis));
    if (start !== null && isBeyond(start.position, position)) return;
    const endMs = this.#clock.monotonicMs() + timeoutMs;
    for (;;) {
      const info = await redis.info();
      if (reaches(info, position)) return;
      if (this.#clock.monotonicMs() >= endMs) {
        throw new Behind(`the data goes to ${positionOf(info)}, not to ${position}`);
      }
      await this.#clock.sleep(POSITION_EVERY_MS);
    }
  }

  /** Advances a pending change of the append-only file. Returns the names of changed options. */
  async #settle(database: Database, info: Info): Promise<readonly string[]> {
    const { behind } = this.#files;
    const step = await this.#appendOnlyFile.settle(database, info);
    const isToSave = step === "complete" || step === "off";
    this.#files.behind = behind || isToSave;
    if (isToSave) await this.#save(database);
    return step === "on" || step === "off" ? [APPEND_ONLY] : [];
  }

  async #save(database: Database): Promise<void> {
    if (!this.#files.behind) return;
    await save(database);
    if (this.#guardFolder !== null) {
      const { renamed } = await this.#connection.access();
      const commands = await silencing(database.redis);
      const inItsWords = commands.map(([name = "", ...rest]) => [renamed.get(name) ?? name, ...rest]);
      await noteForSeal(this.#guardFolder, inItsWords);
    }
    this.#files.behind = false;
  }
}

/** The proxy cannot confirm writes over TLS, so requiring the proxy port would stop all writes. */
function withDirectWrites(wanted: WantedEngine): WantedEngine {
  if (wanted.replicaSet?.writesViaPort !== true) return wanted;
  const { writesViaPort: _, ...replicaSet } = wanted.replicaSet;
  return { ...wanted, replicaSet };
}

/** Returns Redis's `run_id`, which changes with each process start. */
async function runIdOf({ redis }: Database): Promise<string> {
  return (await redis.info()).get("run_id") ?? "";
}
