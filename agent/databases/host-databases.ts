// oxlint-disable-next-line no-restricted-imports -- creates and removes whole directories while no database runs there
import { mkdir, rm } from "node:fs/promises";
import { join } from "node:path";

import { Value } from "typebox/value";

import { locatorOf } from "#agent/databases/engines/untrusted-paths.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting, ReplicaCertificates } from "#agent/ports/database-engines.ts";
import type { DatabaseBackupSetting } from "#agent/ports/database-backups.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { findPrivileged, type Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { livePidIn } from "#agent/host/supervision/pid-file.ts";
import { findReplacedFiles, type ScanTarget } from "#agent/host/supervision/replaced-files.ts";
import { replicaKey } from "#shared/model/replaced-files.ts";
import { RESTART_SIGNAL } from "./engines/watchdog/messages.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { NOT_SAFE_WITH_OWN_TLS } from "#shared/model/durability-options.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { inClearText, type DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";
import {
  cfgAfter,
  FOLLOW_TASK,
  VALIDATE_TASK,
  SetChange,
} from "#shared/databases/plans/update-replica-set.ts";
import {
  DROP_TASK,
  HOST_TASK,
  READY_TASK,
  HostedDatabase,
} from "#shared/databases/plans/provisioning-tasks.ts";
import { SWITCHOVER_TASK } from "#shared/databases/plans/switchover.ts";
import { COMPLETE_UPGRADE_TASK, UPGRADE_TASK } from "#shared/databases/plans/upgrade-engine.ts";
import {
  BACKUP_TASK,
  EXPORT_TASK,
  REINITIALIZE_TASK,
  RESTORE_TASK,
  type RestoreParams,
} from "#shared/databases/plans/backup-restore-reinitialize.ts";
import type { MeshDatabaseBackups } from "./backups/peer-transfer.ts";
import { BackupManager } from "./backup-manager.ts";
import type { PortProbeRpc } from "#agent/databases/ha/port-probe-rpc.ts";
import type { FailsafeLeaseRpc } from "#agent/databases/ha/failsafe-lease-rpc.ts";
import { DRIVERS } from "./engines/supported-engines.ts";
import { Database } from "./local-database-runtime.ts";
import { InstalledEngines } from "./installed-engines.ts";
import type { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { waitForConfig } from "#agent/databases/tasks/wait-for-config.ts";
import { runSwitchoverTask } from "#agent/databases/tasks/switchover.ts";
import { runCompleteUpgradeTask, runUpgradeTask } from "#agent/databases/tasks/upgrade-engine.ts";
import { waitForRegistry } from "#agent/databases/tasks/wait-for-registry.ts";
import { openLocalState, type AdoptableStateStore } from "./local-state.ts";
import { collectOptionErrors } from "./validate-options.ts";
import { DUPLICATE_UUID_HINT, PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import { handOverForShutdown, type HandoverDeps } from "#agent/databases/ha/shutdown-handover.ts";
import { ReplicaMover } from "./replica-mover.ts";
import { ProvisionedDatabases } from "./provisioned-databases.ts";
import type { MeshEngineReports } from "./status-rpc.ts";
import { OrphanCleaner } from "#agent/databases/data/orphan-cleanup.ts";
import { STOP_OPTIONS } from "./data/replica-reinitializer.ts";
import { awaitSource, requireSourceForResync } from "#agent/databases/tasks/await-source.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import { WatchdogFailsafeChannel } from "./ha/watchdog-failsafe-channel.ts";
import type { DatagramKey, Secrets } from "#agent/ports/database-logins.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import { SOURCE_TASK } from "#shared/databases/plans/follow-source.ts";
import { tlsProbeOptionsOf } from "#shared/databases/tls.ts";
import { awaitOthers, requireReady } from "./tasks/await-ready.ts";
import { nodeOf } from "#shared/registry/queries/databases.ts";
import { ACTION_MS } from "#shared/databases/ha/timing.ts";
import { SQL_IMPORT_TASK } from "#shared/databases/plans/import-sql-dump.ts";
import { exportSqlDump, importSqlDump } from "./tasks/transfer-sql-dump.ts";

interface Deps {
  readonly registry: Registry;
  readonly leaseManager: LeaseManager;
  readonly self: MemberId;
  readonly reports: MeshEngineReports;
  readonly failsafeLeases: FailsafeLeaseRpc;
  readonly portProbes: PortProbeRpc;
  readonly datagramKey: DatagramKey;
  readonly clock: Clock;
  readonly log: Log;
  /** Transfers database backups between hosts. Absent if this host does not serve its backups over the mesh. */
  readonly backups?: MeshDatabaseBackups;
  /** Whether the stopping agent is about to start again. Defaults to false. */
  readonly willRestart?: () => Promise<boolean>;
  /** Executes requests as root. Defaults to this host's root helper, if there is one. */
  readonly privileged?: Privileged | null;
  /** Decrypts node logins. If absent, logins are treated as plain text. */
  readonly openLogins?: DecryptLogins;
  readonly timings?: Timings;
  readonly certificates?: ReplicaCertificates;
  /** Holds RDB files on their way into and out of the cluster. */
  readonly files: ImageFiles;
  readonly secrets: Pick<Secrets, "open">;
}

interface Options {
  readonly dataDir: string;
  readonly engines: readonly EngineSetting[];
  /** Where the lease watchdog listens for those of other hosts, with UDP. */
  readonly meshListen: readonly SocketAddress[];
  /** How long a busy, unresponsive primary keeps its role. */
  readonly busyTimeoutMs?: number;
  /** Stop the databases when the agent stops. By default they keep running. */
  readonly endWithAgent?: boolean;
  /** The database backup settings. Absent if backups are disabled. */
  readonly backups?: DatabaseBackupSetting;
}

/** Default of `database.busy_timeout_s`: how long a busy, unresponsive primary keeps its role. */
const DEFAULT_BUSY_TIMEOUT_MS = 30_000;

/** A local database, whether declared in the settings or provisioned by the cluster. */
interface DatabaseEntry {
  setting: EngineSetting;
  readonly localState: AdoptableStateStore;
  readonly directory: string;
}

/** Keeps this host's databases running and in line with the cluster's applied configuration. */
export class Databases implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #entries: DatabaseEntry[];
  readonly #provisioned: ProvisionedDatabases;
  readonly #dataDir: string;
  /** Paths that a database must not refer to, except within its own directory. */
  readonly #forbiddenPaths: string[];
  readonly #running: Database[] = [];
  /** Publishes this host's installed engines and signals changes to its list of databases. */
  readonly installed: InstalledEngines;
  #supervisor: Supervisor | null = null;
  #isServing = false;
  /** Set while databases restart at another address. */
  #restarting: Promise<void> | null = null;
  /** The number of running `#use` calls. */
  #users = 0;
  readonly #stack = new AsyncDisposableStack();

  readonly #hasInherited = Promise.withResolvers<void>();
  readonly #options: Options;

  readonly #neighbours: PeerDatabases;
  readonly #backups: BackupManager;

  private constructor(
    deps: Deps,
    entries: DatabaseEntry[],
    provisioned: ProvisionedDatabases,
    options: Options,
  ) {
    const { dataDir, backups } = options;
    this.#deps = deps;
    this.#entries = entries;
    this.#provisioned = provisioned;
    this.installed = this.#stack.use(new InstalledEngines(deps));
    this.#dataDir = dataDir;
    this.#forbiddenPaths = [...entries.map(({ setting }) => setting.workDir), ...pathsOf(backups)];
    this.#options = options;
    this.#neighbours = new PeerDatabases(deps);
    const backupDeps = { ...deps, neighbours: this.#neighbours };
    this.#backups = this.#stack.use(new BackupManager(backupDeps, backups ? { ...backups, dataDir } : null));
  }

  /** Loads each database's identity, without starting or modifying any database. */
  static async open(deps: Deps, options: Options): Promise<Databases> {
    const { dataDir } = options;
    const provisioned = new ProvisionedDatabases(dataDir);
    const engines = [...options.engines, ...(await provisioned.settings())];
    // Loading a database driver can block for a second, so do it before other hosts depend on this host.
    for (const { engine } of engines) await DRIVERS[engine].load();
    const entries: DatabaseEntry[] = [];
    for (const setting of engines) {
      const directory = join(dataDir, "engines", setting.name);
      await mkdir(directory, { recursive: true, mode: 0o700 });
      const { uuid, engine, workDir } = setting;
      const dataUuid = uuid === null ? await DRIVERS[engine].uuidOf(workDir) : null;
      const localState = await openLocalState(join(directory, "instance.json"), uuid, { dataUuid });
      const duplicate = entries.find((one) => one.localState.current.uuid === localState.current.uuid);
      if (duplicate !== undefined) {
        const names = `${duplicate.setting.name} and ${setting.name}`;
        throw new AppError("config_error", {
          field: "engines",
          rule: `${names} have the same uuid; ${DUPLICATE_UUID_HINT}`,
        });
      }
      entries.push({ setting, localState, directory });
    }
    const databases = new Databases(deps, entries, provisioned, options);
    await databases.installed.refresh();
    return databases;
  }

  /** The databases to list in this host's member record. */
  get declared(): readonly DeclaredEngine[] {
    return this.#entries.map((one) => {
      const { engine, name } = one.setting;
      return { uuid: this.#inheritedUuid(one) ?? one.localState.current.uuid, name, engine };
    });
  }

  /**
   * Resolves when a database inherits a uuid because this host replaced one whose data directory was lost. The new uuid
   * takes effect after an agent restart.
   */
  get hasInherited(): Promise<void> {
    return this.#hasInherited.promise;
  }

  /** Returns the directories of former replicas, except one in which a declared database runs. */
  async leftoverPaths(): Promise<readonly string[]> {
    const isUsed = (path: string) =>
      this.#entries.some(({ setting }) => `${setting.workDir}/`.startsWith(`${path}/`));
    return (await this.#provisioned.formerPaths()).filter((path) => !isUsed(path));
  }

  settingOf(uuid: string): EngineSetting | undefined {
    return this.#entries.find(({ localState }) => localState.current.uuid === uuid)?.setting;
  }

  /** Returns the running replicas whose processes muster manages. */
  async scanTargets(): Promise<readonly ScanTarget[]> {
    const targets = this.#entries.map(async ({ setting, localState }): Promise<ScanTarget[]> => {
      const pid = setting.managed ? await livePidIn(setting.workDir) : null;
      return pid === null ? [] : [{ key: replicaKey(localState.current.uuid), pid, counts: "all" }];
    });
    return (await Promise.all(targets)).flat();
  }

  readonly watchdog = {
    pid: () => livePidIn(this.#watchdogDirectory),
    renew: async (): Promise<void> => {
      const pid = await this.watchdog.pid();
      if (pid !== null) process.kill(pid, RESTART_SIGNAL);
    },
  };

  readonly #handlers: readonly TaskHandler[] = [
    { name: REINITIALIZE_TASK, execute: (task) => this.#resync(task) },
    { name: BACKUP_TASK, execute: async (task) => this.#backups.take(this.#databaseFor(task), task) },
    { name: EXPORT_TASK, execute: (task) => this.#export(task) },
    { name: SQL_IMPORT_TASK, execute: async (task) => importSqlDump(task, this.#transferPartsFor(task)) },
    { name: SOURCE_TASK, execute: async (task) => awaitSource(task, this.#partsFor(task)) },
    { name: RESTORE_TASK, execute: (task) => this.#restore(task) },
    { name: SWITCHOVER_TASK, execute: async (task) => runSwitchoverTask(task, this.#partsFor(task)) },
    { name: VALIDATE_TASK, execute: (task) => this.#validateChange(task) },
    { name: FOLLOW_TASK, execute: async (task) => waitForConfig(task, this.#partsFor(task)) },
    { name: UPGRADE_TASK, execute: (task) => this.#upgrade(task) },
    {
      name: COMPLETE_UPGRADE_TASK,
      execute: async (task) => runCompleteUpgradeTask(task, this.#partsFor(task)),
    },
    {
      name: READY_TASK,
      execute: async (task) => requireReady(this.#databaseFor(task).uuid, task, this.#partsFor(task)),
    },
    { name: HOST_TASK, execute: (task) => this.#provision(task) },
    { name: DROP_TASK, execute: (task) => this.#dropFor(task) },
  ];

  readonly taskHandlers = this.#handlers.map((handler): TaskHandler => ({
    ...handler,
    execute: (task) => this.#use(() => handler.execute(task)),
  }));

  async start(): Promise<void> {
    this.#backups.serve(() => this.#entries.length > 0);
    if (this.#entries.length === 0) return;
    await Promise.all(this.#entries.map((one) => this.#startDatabase(one)));
    await this.#serve();
  }

  configureBackups(backups: DatabaseBackupSetting): void {
    this.#forbiddenPaths.push(...pathsOf(backups).filter((path) => !this.#forbiddenPaths.includes(path)));
    this.#backups.configure({ ...backups, dataDir: this.#dataDir });
  }

  /** Switches this host's primaries over to hosts that stay. See `handOverForShutdown`. */
  async handOverPrimaries(isStaying: (peer: MemberId) => boolean, signal: AbortSignal): Promise<void> {
    const why = { isStaying, reason: "the primary's host is shutting down" };
    const handOver = async ({ uuid, parts }: Database): Promise<void> => {
      await raceTimeout(this.#deps.clock, ACTION_MS, parts.prepareSwitchover(), undefined, signal);
      await this.#handOver(uuid, why, signal);
    };
    await Promise.all(this.#running.map(handOver));
  }

  #handOver(
    uuid: string,
    why: Pick<HandoverDeps, "isStaying" | "reason">,
    signal: AbortSignal,
  ): Promise<void> {
    const reportOf = (node: string) => this.#neighbours.reportOf(node);
    return handOverForShutdown({ ...this.#deps, ...why, reportOf }, uuid, signal);
  }

  /** Invokes the callback once, as soon as this host has a database. */
  onFirstDatabase(callback: () => Promise<void>): Disposable {
    const stack = new DisposableStack();
    const check = (): void => {
      if (this.#entries.length === 0 || stack.disposed) return;
      stack.dispose();
      void callback();
    };
    stack.use(this.installed.onChange(check));
    check();
    return stack;
  }

  async #startDatabase({ setting, localState, directory }: DatabaseEntry): Promise<void> {
    const { registry, leaseManager, self, failsafeLeases, datagramKey, clock, log, timings } = this.#deps;
    const { openLogins = inClearText, willRestart = async () => false } = this.#deps;
    const neighbours = this.#neighbours;
    const supervisor = await this.#ensureSupervisor();
    const channel = {
      directory: this.#watchdogDirectory,
      listen: this.#options.meshListen,
      node: localState.current.uuid,
      workDir: setting.workDir,
    };
    const database = await Database.start(
      {
        registry,
        self,
        clock,
        uptimeMs,
        driver: DRIVERS[setting.engine],
        log: log.child({ engine: setting.name }),
        supervisor,
        certificates: this.#deps.certificates,
        leaseManager,
        localState,
        openLogins,
        failsafeLeases,
        portProbes: this.#deps.portProbes,
        openFailsafeChannel: (recipient, hasQuorum) =>
          new WatchdogFailsafeChannel(
            { clock, supervisor, datagramKey, hasQuorum },
            { ...channel, recipient },
          ),
        willRestart,
        ...(timings === undefined ? {} : { timings }),
        busyTimeoutMs: () => this.#options.busyTimeoutMs ?? DEFAULT_BUSY_TIMEOUT_MS,
        installedVersion: (kind, major) => this.installed.versionOf(kind, major),
        reportOf: (uuid) => neighbours.reportOf(uuid),
        statusOf: (uuid) => neighbours.statusOf(uuid),
        describeDivergence: (uuid) => neighbours.describeDivergence(uuid),
        describeOtherOwner: (uuid) => neighbours.describeOtherOwner(uuid),
      },
      {
        setting,
        directory,
        watchdogDirectory: this.#watchdogDirectory,
        locate: locatorOf(setting, this.#dataDir, this.#forbiddenPaths),
      },
    );
    this.#running.push(database);
  }

  async #ensureSupervisor(): Promise<Supervisor> {
    const { clock, log, privileged = await findPrivileged() } = this.#deps;
    this.#supervisor ??= this.#stack.use(new Supervisor({ clock, log, privileged }));
    return this.#supervisor;
  }

  /** Starts the services that all local databases share. Idempotent. */
  async #serve(): Promise<void> {
    if (this.#isServing) return;
    this.#isServing = true;
    const { registry, self, reports, failsafeLeases, clock, log } = this.#deps;
    const running = this.#running;
    this.#stack.defer(async () => {
      await Promise.all(running.map((one) => one[Symbol.asyncDispose]()));
      if (this.#options.endWithAgent !== true) return;
      await Promise.all(this.#entries.map((one) => this.#stopProcesses(one)));
      await this.#stopWatchdog();
    });
    this.#stack.use(await this.#backups.startSchedulers(running));
    const statuses = (node?: string) =>
      Promise.all(
        running.filter(({ uuid }) => uuid === (node ?? uuid)).map((one) => one.status(this.#backups)),
      );
    const queries = async (node: string) => {
      const setting = this.settingOf(node);
      return (
        (setting && (await DRIVERS[setting.engine].slowestQueries?.(clock, setting))) ?? { queries: null }
      );
    };
    this.#stack.use(reports.serve(statuses, (cfgs) => collectOptionErrors(running, cfgs), queries));
    this.#stack.use(
      failsafeLeases.serve(async ({ node, ...serving }) => {
        return (await running.find(({ uuid }) => uuid === node)?.grantFailsafeLease(serving)) ?? false;
      }),
    );
    const wake = (): void => {
      for (const database of running) database.wake();
    };
    this.#stack.use(registry.watch(["configVersions", "masters"], wake));
    const drop = (uuid: string, how: { readonly keeps: boolean }) => this.#use(() => this.#drop(uuid, how));
    const host = { listProvisioned: () => this.#listProvisioned(), drop };
    this.#stack.use(new OrphanCleaner({ registry, clock, log }, host)).start();
    const restartAt = this.#restartAt.bind(this);
    const mover = this.#stack.use(
      new ReplicaMover({ ...this.#deps, provisioned: this.#provisioned, restartAt }),
    );
    this.#stack.use(registry.watch(["configVersions"], () => mover.wake()));
    const followMember = (): void => {
      void this.#inherit();
      mover.wake();
    };
    this.#stack.use(
      registry.watch(["members"], (changes) => {
        if (changes?.some(({ id }) => id === self) !== false) followMember();
      }),
    );
    followMember();
  }

  /** Restarts provisioned databases at another address. Rejects while a task or a removal is under way. */
  async #restartAt(address: string, uuids: readonly string[], handoverMs: number): Promise<void> {
    if (this.#users > 0) throw new Error("a job is working on this host's databases");
    const restarted = Promise.withResolvers<void>();
    this.#restarting = restarted.promise;
    const restart = async (uuid: string): Promise<void> => {
      const entry = this.#entries.find(({ setting }) => setting.uuid === uuid);
      if (entry === undefined) return;
      const { clock, self } = this.#deps;
      const why = {
        isStaying: (peer: MemberId) => peer !== self,
        reason: "the primary's host has a new address",
      };
      await raceTimeout(clock, handoverMs, (signal) => this.#handOver(uuid, why, signal)).catch(() => {});
      try {
        await this.#release(uuid);
        await this.#stopProcesses(entry);
        entry.setting = await this.#provisioned.move(entry.setting, address);
      } finally {
        await this.#startDatabase(entry);
      }
    };
    const results = await Promise.allSettled(uuids.map(restart));
    this.#restarting = null;
    restarted.resolve();
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  /** Runs work that holds on to a database, or adds or removes one. No database is restarted meanwhile. */
  async #use<T>(work: () => Promise<T>): Promise<T> {
    while (this.#restarting !== null) await this.#restarting;
    this.#users += 1;
    try {
      return await work();
    } finally {
      this.#users -= 1;
    }
  }

  /** Ends the loops of a database. Its process keeps running. */
  async #release(uuid: string): Promise<void> {
    const database = this.#running.find((one) => one.uuid === uuid);
    if (database === undefined) return;
    this.#running.splice(this.#running.indexOf(database), 1);
    await database[Symbol.asyncDispose]();
  }

  /** Provisions and starts a database on this host. Resolves once the member record lists it. */
  async #provision({ params, signal }: HostTask): Promise<unknown> {
    const desired = Value.Parse(HostedDatabase, params);
    const { registry, self } = this.#deps;
    if (this.settingOf(desired.uuid) === undefined) {
      const { addr = "127.0.0.1" } = registry.state.members.get(self) ?? {};
      await DRIVERS[desired.engine].load();
      const setting = await this.#provisioned.add(desired, addr).catch(async (error: unknown) => {
        // Refresh the list of ports in use, so that the next attempt gets another port.
        await this.installed.refresh(desired.port);
        throw error;
      });
      const directory = join(this.#dataDir, "engines", desired.name);
      await mkdir(directory, { recursive: true, mode: 0o700 });
      const localState = await openLocalState(join(directory, "instance.json"), desired.uuid);
      const entry: DatabaseEntry = { setting, localState, directory };
      this.#entries.push(entry);
      await this.#startDatabase(entry);
      await this.#serve();
    }
    await this.#waitUntilPublished(desired.uuid, { isListed: true, signal });
    return null;
  }

  async #dropFor({ params, signal, appendLog }: HostTask): Promise<unknown> {
    const uuid = String(params["uuid"]);
    // Databases declared in the settings belong to the operator and are never dropped.
    if (!(await this.#provisioned.has(uuid))) return null;
    const retainedPath = await this.#drop(uuid, { keeps: params["keeps"] === true });
    if (retainedPath !== null) appendLog(`The replica's files are kept in ${retainedPath}.`);
    return this.#waitUntilPublished(uuid, { isListed: false, signal });
  }

  async #stopProcesses({ setting }: DatabaseEntry): Promise<void> {
    const supervisor = await this.#ensureSupervisor();
    if (setting.managed) await supervisor.end(setting.workDir, STOP_OPTIONS);
  }

  get #watchdogDirectory(): string {
    return join(this.#dataDir, "watchdog");
  }

  async #stopWatchdog(): Promise<void> {
    await this.#supervisor?.end(this.#watchdogDirectory, STOP_OPTIONS);
  }

  async #waitUntilPublished(
    uuid: string,
    { isListed, signal }: { readonly isListed: boolean; readonly signal: AbortSignal },
  ): Promise<null> {
    const { registry, self } = this.#deps;
    this.installed.notifyChanged();
    await waitForRegistry(registry, { topics: ["members"], signal }, () => {
      const { engines = [] } = registry.state.members.get(self) ?? {};
      return engines.some((one) => one.uuid === uuid) === isListed;
    });
    return null;
  }

  async #listProvisioned(): Promise<
    readonly { readonly name: string; readonly localState: AdoptableStateStore }[]
  > {
    const provisioned = new Set((await this.#provisioned.settings()).map(({ uuid }) => uuid));
    return this.#entries.flatMap(({ setting: { name, uuid }, localState }) =>
      provisioned.has(uuid) ? [{ name, localState }] : [],
    );
  }

  /** Stops and removes a provisioned database. Returns the path of its retained data, if any. */
  async #drop(uuid: string, { keeps }: { readonly keeps: boolean }): Promise<string | null> {
    await this.#release(uuid);
    const entryIndex = this.#entries.findIndex(({ localState }) => localState.current.uuid === uuid);
    const [former] = entryIndex === -1 ? [] : this.#entries.splice(entryIndex, 1);
    if (former !== undefined) {
      await this.#stopProcesses(former);
      if (this.#entries.length === 0) await this.#stopWatchdog();
      await rm(former.directory, { recursive: true, force: true });
    }
    const retainedPath = await this.#provisioned.remove(uuid, { keeps });
    this.installed.notifyChanged();
    return retainedPath;
  }

  /** Managed databases keep running after disposal, unless `endWithAgent` is set. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  /** Returns the member record's uuid for a database of this name; null if none, or if the local uuid wins. */
  #inheritedUuid({ setting: { name, engine }, localState }: DatabaseEntry): string | null {
    const { registry, self } = this.#deps;
    const { drawn = false, uuid, applied, follows } = localState.current;
    if (!drawn || applied !== null || follows !== null) return null;
    const { engines = [] } = registry.state.members.get(self) ?? {};
    const found = engines.find((one) => one.name === name && one.engine === engine)?.uuid ?? uuid;
    return found === uuid ? null : found;
  }

  async #inherit(): Promise<void> {
    // Read the member record synchronously, because this host is about to overwrite its database list.
    const inheriting = this.#entries.flatMap((one) => {
      const uuid = this.#inheritedUuid(one);
      return uuid === null ? [] : [{ ...one, uuid }];
    });
    if (inheriting.length === 0) return;
    const { log } = this.#deps;
    try {
      await Promise.all(inheriting.map(({ localState, uuid }) => localState.adopt(uuid)));
      const engines = inheriting.map(({ setting }) => setting.name);
      log.info({ engines }, "databases inherited their previous uuids");
      this.#hasInherited.resolve();
    } catch (err) {
      log.warn({ err }, "failed to restore the databases' previous uuids");
    }
  }

  #partsFor(task: HostTask) {
    const { openLogins = inClearText } = this.#deps;
    const { parts, uuid } = this.#databaseFor(task);
    return { ...parts, uuid, neighbours: this.#neighbours, openLogins };
  }

  /** Rejects with `cfg_error` if a change would give a database invalid options. */
  async #validateChange(task: HostTask): Promise<null> {
    const database = this.#databaseFor(task);
    const { uuid, name, kind } = database;
    const { cfg = {} } = nodeOf(this.#deps.registry.state, uuid) ?? {};
    const change = Value.Parse(SetChange, task.params);
    if (change.promise === "safe" && (await database.parts.report())?.tls === true) {
      const reason = NOT_SAFE_WITH_OWN_TLS;
      throw new AppError("change_refused", { what: `set the durability of ${name} to safe`, reason });
    }
    const options = {
      ...cfgAfter(cfg, change, kind),
      ...(change.tls !== undefined && tlsProbeOptionsOf(kind)),
    };
    const reason = await database.validateOptions(options);
    if (reason !== null) throw new AppError("cfg_error", { where: `the options of ${name}`, reason });
    return null;
  }

  async #upgrade(task: HostTask): Promise<unknown> {
    const parts = this.#partsFor(task);
    const replacedFiles = async (): Promise<readonly string[]> => {
      const { privileged = await findPrivileged() } = this.#deps;
      const own = (await this.scanTargets()).filter(({ key }) => key === replicaKey(parts.uuid));
      return (await findReplacedFiles(privileged, own)).flatMap(({ files }) => files);
    };
    return runUpgradeTask(task, { ...parts, replacedFiles });
  }

  async #restore(task: HostTask): Promise<unknown> {
    const { from } = task.params as RestoreParams;
    const database = this.#databaseFor(task);
    const sources = this.#backups.restoreSources(from, database);
    const { neighbours, openLogins } = this.#partsFor(task);
    const result = await database.restore(task, { ...sources, neighbours, openLogins });
    // The restore cannot be undone any more, so a replica that fails to sync does not fail it.
    for (const fault of await awaitOthers(database.uuid, task, this.#partsFor(task)))
      task.appendLog(`The data is restored, but ${fault}.`);
    return result;
  }

  #transferPartsFor(task: HostTask) {
    const { workDir } = this.#databaseFor(task);
    return { ...this.#partsFor(task), workDir, secrets: this.#deps.secrets, dumps: this.#backups.dumps };
  }

  async #export(task: HostTask): Promise<unknown> {
    const database = this.#databaseFor(task);
    return DRIVERS[database.kind].sqlDumps === null
      ? this.#backups.export(database, task)
      : exportSqlDump(task, this.#transferPartsFor(task));
  }

  async #resync(task: HostTask): Promise<unknown> {
    const database = this.#databaseFor(task);
    await requireSourceForResync(this.#partsFor(task));
    const result = await database.reinitialize(task);
    await requireReady(database.uuid, task, this.#partsFor(task));
    return result;
  }

  #databaseFor({ params }: HostTask): Database {
    const uuid = String(params["node"]);
    const database = this.#running.find((one) => one.uuid === uuid);
    if (database === undefined)
      throw new AppError("not_found", { what: `the database ${uuid} on this host` });
    return database;
  }
}

function pathsOf(backups: DatabaseBackupSetting | undefined): string[] {
  return [backups?.place, backups?.bucket?.keyFile, backups?.encryptionKeyFile].filter(
    (path) => path !== undefined,
  );
}
