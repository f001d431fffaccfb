// oxlint-disable-next-line no-restricted-imports -- creates and removes whole directories while no database runs there
import { mkdir, rm } from "node:fs/promises";
import { join } from "node:path";

import { Value } from "typebox/value";

import { locatorOf } from "#agent/databases/engines/locate.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/engines.ts";
import type { DatabaseBackupSetting } from "#agent/ports/database-backups.ts";
import type { HostTask, HostWork } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { findPrivileged, type Privileged } from "#agent/supervision/privileged.ts";
import { Supervisor } from "#agent/supervision/supervisor.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { inClearText, type OpenLogins } from "#shared/registry/queries/logins.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";
import { cfgAfter, FOLLOW, JUDGE, SetChange } from "#shared/databases/changing.ts";
import { DROP, HOST, HostedDatabase } from "#shared/databases/founding.ts";
import { SWITCH } from "#shared/databases/switching.ts";
import { COMPLETE, UPGRADE } from "#shared/databases/upgrading.ts";
import { BACK_UP, RENEW, RESTORE, type RestoreParams } from "#shared/databases/orders.ts";
import type { MeshDatabaseBackups } from "./backups/exchange.ts";
import { BackupOffice } from "./backup-office.ts";
import type { MeshConsents } from "./consents.ts";
import { DRIVERS } from "./engines/kinds.ts";
import { Database } from "./database.ts";
import { InstalledEngines } from "./installed.ts";
import type { LeaseOffice } from "#agent/supervision/lease.ts";
import { followFor } from "./following-task.ts";
import { handOverFor } from "./switching.ts";
import { completeFor, upgradeFor } from "./upgrading.ts";
import { untilSo } from "./until-so.ts";
import { openMemory, type OpenMemory } from "./memory.ts";
import { faultsOf } from "./judging.ts";
import { COPIED, Neighbours } from "./neighbours.ts";
import { OrderedDatabases } from "./ordered.ts";
import type { MeshEngineReports } from "./reports.ts";
import { Unwanted } from "./unwanted.ts";

interface Deps {
  readonly registry: Registry;
  readonly office: LeaseOffice;
  /** This host's member id. */
  readonly self: MemberId;
  readonly reports: MeshEngineReports;
  readonly consents: MeshConsents;
  readonly clock: Clock;
  readonly log: Log;
  /** Absent if this host does not serve its backups over the mesh. */
  readonly backups?: MeshDatabaseBackups;
  /** Whether the stopping agent is about to start again. Defaults to false. */
  readonly returns?: () => Promise<boolean>;
  /** Defaults to this host's root helper, if there is one. */
  readonly privileged?: Privileged | null;
  /** Decrypts node logins. If absent, logins are treated as plain text. */
  readonly openLogins?: OpenLogins;
  /** Records the duration of driver calls, if present. */
  readonly timings?: Timings;
}

interface Options {
  readonly dataDir: string;
  readonly engines: readonly EngineSetting[];
  /** How long a busy, unresponsive primary keeps its role. See `MastershipKeeper`. */
  readonly patienceMs?: number;
  /** Stop the databases when the agent stops. By default they keep running. */
  readonly endWithAgent?: boolean;
  /** Absent if backups are disabled. */
  readonly backups?: DatabaseBackupSetting;
}

/** Default of the setting `database.patience_s`. */
const PATIENCE_MS = 30_000;

/** Timing for stopping a database's process permanently. */
const END = { timeoutMs: 60_000, askEveryMs: 1000 };

/** A local database, whether declared in the settings or provisioned by the cluster. */
interface Known {
  readonly setting: EngineSetting;
  readonly memory: OpenMemory;
  readonly folder: string;
}

/** Keeps this host's databases running and in line with the cluster's applied configuration. */
export class Databases implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #known: Known[];
  readonly #ordered: OrderedDatabases;
  readonly #dataDir: string;
  /** Paths that a database must not refer to, except within its own directory. */
  readonly #foreign: readonly string[];
  readonly #running: Database[] = [];
  /** Publishes this host's installed engines and signals changes to its list of databases. */
  readonly installed: InstalledEngines;
  #supervisor: Supervisor | null = null;
  #serves = false;
  readonly #stack = new AsyncDisposableStack();

  readonly #hasInherited = Promise.withResolvers<void>();
  readonly #patienceMs: number;
  readonly #endWithAgent: boolean;

  readonly #neighbours: Neighbours;
  readonly #backups: BackupOffice;

  private constructor(
    deps: Deps,
    { known, ordered }: { readonly known: Known[]; readonly ordered: OrderedDatabases },
    { dataDir, patienceMs = PATIENCE_MS, endWithAgent = false, backups }: Options,
  ) {
    this.#deps = deps;
    this.#known = known;
    this.#ordered = ordered;
    this.installed = this.#stack.use(new InstalledEngines(deps));
    this.#dataDir = dataDir;
    this.#foreign = [
      ...known.map(({ setting }) => setting.workDir),
      backups?.place,
      backups?.bucket?.keyFile,
      backups?.encryptionKeyFile,
    ].filter((path) => path !== undefined);
    this.#patienceMs = patienceMs;
    this.#endWithAgent = endWithAgent;
    this.#neighbours = new Neighbours(deps);
    const office = { ...deps, neighbours: this.#neighbours };
    this.#backups = this.#stack.use(new BackupOffice(office, backups ? { ...backups, dataDir } : null));
  }

  /** Loads each database's identity, without starting or modifying any database. */
  static async open(deps: Deps, options: Options): Promise<Databases> {
    const { dataDir } = options;
    const ordered = new OrderedDatabases(dataDir);
    const engines = [...options.engines, ...(await ordered.settings())];
    // Loading a driver can block for a second, so do it before other hosts depend on this one.
    for (const { engine } of engines) await DRIVERS[engine].load();
    const known: Known[] = [];
    for (const setting of engines) {
      const folder = join(dataDir, "engines", setting.name);
      await mkdir(folder, { recursive: true, mode: 0o700 });
      const { uuid, engine, workDir } = setting;
      const given = uuid ?? (await DRIVERS[engine].uuidOf(workDir));
      const memory = await openMemory(join(folder, "instance.json"), given);
      const twin = known.find((one) => one.memory.known.uuid === memory.known.uuid);
      if (twin !== undefined) {
        const names = `${twin.setting.name} and ${setting.name}`;
        throw new AppError("config_error", {
          field: "engines",
          rule: `${names} have the same uuid: ${COPIED}`,
        });
      }
      known.push({ setting, memory, folder });
    }
    const databases = new Databases(deps, { known, ordered }, options);
    await databases.installed.look();
    return databases;
  }

  /** The databases to list in this host's member record. */
  get declared(): readonly DeclaredEngine[] {
    return this.#known.map((one) => {
      const { engine, name } = one.setting;
      return { uuid: this.#inherited(one) ?? one.memory.known.uuid, name, engine };
    });
  }

  /**
   * Resolves when a database inherits a uuid because this host replaced one whose data directory was lost. The new uuid
   * takes effect after an agent restart.
   */
  get hasInherited(): Promise<void> {
    return this.#hasInherited.promise;
  }

  settingOf(uuid: string): EngineSetting | undefined {
    return this.#known.find(({ memory }) => memory.known.uuid === uuid)?.setting;
  }

  readonly works: readonly HostWork[] = [
    { name: RENEW, carryOut: (task) => this.#demand(String(task.params["node"])).renew(task) },
    {
      name: BACK_UP,
      carryOut: async (task) => this.#backups.take(this.#demand(String(task.params["node"])), task),
    },
    { name: RESTORE, carryOut: (task) => this.#restore(task) },
    { name: SWITCH, carryOut: async (task) => handOverFor(task, this.#partsFor(task)) },
    { name: JUDGE, carryOut: (task) => this.#judge(task) },
    { name: FOLLOW, carryOut: async (task) => followFor(task, this.#partsFor(task)) },
    { name: UPGRADE, carryOut: async (task) => upgradeFor(task, this.#partsFor(task)) },
    { name: COMPLETE, carryOut: async (task) => completeFor(this.#partsFor(task)) },
    { name: HOST, carryOut: (task) => this.#host(task) },
    { name: DROP, carryOut: (task) => this.#dropFor(task) },
  ];

  async start(): Promise<void> {
    this.#backups.serve(() => this.#known.length > 0);
    if (this.#known.length === 0) return;
    await Promise.all(this.#known.map((one) => this.#begin(one)));
    await this.#serve();
  }

  /** Invokes the callback once, as soon as this host has a database. */
  whenAny(first: () => Promise<void>): Disposable {
    const stack = new DisposableStack();
    const look = (): void => {
      if (this.#known.length === 0 || stack.disposed) return;
      stack.dispose();
      void first();
    };
    stack.use(this.installed.onChange(look));
    look();
    return stack;
  }

  async #begin({ setting, memory, folder }: Known): Promise<void> {
    const { registry, office, self, consents, clock, log, timings } = this.#deps;
    const { openLogins = inClearText, returns = async () => false } = this.#deps;
    const neighbours = this.#neighbours;
    const database = await Database.start(
      {
        registry,
        self,
        clock,
        log: log.child({ engine: setting.name }),
        supervisor: await this.#supervised(),
        office,
        memory,
        openLogins,
        consents,
        returns,
        ...(timings === undefined ? {} : { timings }),
        patienceMs: this.#patienceMs,
        installedVersion: (kind) => this.installed.versionOf(kind),
        reportOf: (uuid) => neighbours.reportOf(uuid),
        statusOf: (uuid) => neighbours.statusOf(uuid),
        rivals: (uuid) => neighbours.rivals(uuid),
        elsewhere: (uuid) => neighbours.elsewhere(uuid),
      },
      { setting, folder, locate: locatorOf(setting, this.#dataDir, this.#foreign) },
    );
    this.#running.push(database);
  }

  async #supervised(): Promise<Supervisor> {
    const { clock, log, privileged = await findPrivileged() } = this.#deps;
    this.#supervisor ??= this.#stack.use(new Supervisor({ clock, log, privileged }));
    return this.#supervisor;
  }

  /** Starts the services that all local databases share. Idempotent. */
  async #serve(): Promise<void> {
    if (this.#serves) return;
    this.#serves = true;
    const { registry, self, reports, consents, clock, log } = this.#deps;
    const running = this.#running;
    this.#stack.defer(async () => {
      await Promise.all(running.map((one) => one[Symbol.asyncDispose]()));
      if (this.#endWithAgent) await Promise.all(this.#known.map((one) => this.#end(one)));
    });
    const keeper = this.#stack.use(await this.#backups.keep(running));
    const statuses = () => Promise.all(running.map((one) => one.status(keeper)));
    this.#stack.use(reports.serve(statuses, (cfgs) => faultsOf(running, cfgs)));
    this.#stack.use(
      consents.serve(async ({ node, ...serving }) => {
        return (await running.find(({ uuid }) => uuid === node)?.agrees(serving)) ?? false;
      }),
    );
    const wake = (): void => {
      for (const database of running) database.wake();
    };
    this.#stack.use(registry.watch(["configVersions", "masters"], wake));
    const host = { ordered: () => this.#orderedOnes(), drop: this.#drop.bind(this) };
    this.#stack.use(new Unwanted({ registry, clock, log }, host)).start();
    const inherit = (): void => void this.#inherit();
    this.#stack.use(
      registry.watch(["members"], (changes) => {
        if (changes?.some(({ id }) => id === self) !== false) inherit();
      }),
    );
    inherit();
  }

  /** Provisions and starts a database on this host. Resolves once the member record lists it. */
  async #host({ params, signal }: HostTask): Promise<unknown> {
    const wanted = Value.Parse(HostedDatabase, params);
    const { registry, self } = this.#deps;
    if (!this.#known.some(({ memory }) => memory.known.uuid === wanted.uuid)) {
      const { addr = "127.0.0.1" } = registry.state.members.get(self) ?? {};
      await DRIVERS[wanted.engine].load();
      const setting = await this.#ordered.add(wanted, addr).catch(async (error: unknown) => {
        // Refresh the list of ports in use, so that the next attempt gets another port.
        await this.installed.look(wanted.port);
        throw error;
      });
      const folder = join(this.#dataDir, "engines", wanted.name);
      await mkdir(folder, { recursive: true, mode: 0o700 });
      const memory = await openMemory(join(folder, "instance.json"), wanted.uuid);
      const known: Known = { setting, memory, folder };
      this.#known.push(known);
      await this.#begin(known);
      await this.#serve();
    }
    await this.#untilTold(wanted.uuid, { isHere: true, signal });
    return null;
  }

  async #dropFor({ params, signal, tell }: HostTask): Promise<unknown> {
    const uuid = String(params["uuid"]);
    // Databases declared in the settings belong to the operator and are never dropped.
    if (!(await this.#ordered.has(uuid))) return null;
    const kept = await this.#drop(uuid, { keeps: params["keeps"] === true });
    if (kept !== null) tell(`The replica's files are kept in ${kept}.`);
    return this.#untilTold(uuid, { isHere: false, signal });
  }

  /** Permanently stops a database's process and its lease watchdog. */
  async #end({ setting, folder }: Known): Promise<void> {
    const supervisor = await this.#supervised();
    if (setting.managed) await supervisor.end(setting.workDir, END);
    await supervisor.end(join(folder, "guard"), END);
  }

  /** Waits until this host's member record lists the database or, if `isHere` is false, omits it. */
  async #untilTold(
    uuid: string,
    { isHere, signal }: { readonly isHere: boolean; readonly signal: AbortSignal },
  ): Promise<null> {
    const { registry, self } = this.#deps;
    this.installed.changed();
    await untilSo(registry, { topics: ["members"], signal }, () => {
      const { engines = [] } = registry.state.members.get(self) ?? {};
      return engines.some((one) => one.uuid === uuid) === isHere;
    });
    return null;
  }

  async #orderedOnes(): Promise<readonly { readonly name: string; readonly memory: OpenMemory }[]> {
    const ordered = new Set((await this.#ordered.settings()).map(({ uuid }) => uuid));
    return this.#known.flatMap(({ setting: { name, uuid }, memory }) =>
      ordered.has(uuid) ? [{ name, memory }] : [],
    );
  }

  /** Stops and removes a provisioned database. Returns the path of its retained data, if any. */
  async #drop(uuid: string, { keeps }: { readonly keeps: boolean }): Promise<string | null> {
    const at = this.#running.findIndex((one) => one.uuid === uuid);
    const [database] = at === -1 ? [] : this.#running.splice(at, 1);
    await database?.[Symbol.asyncDispose]();
    const known = this.#known.findIndex(({ memory }) => memory.known.uuid === uuid);
    const [former] = known === -1 ? [] : this.#known.splice(known, 1);
    if (former !== undefined) {
      await this.#end(former);
      await rm(former.folder, { recursive: true, force: true });
    }
    const kept = await this.#ordered.remove(uuid, { keeps });
    this.installed.changed();
    return kept;
  }

  /** Managed databases keep running after disposal, unless `endWithAgent` is set. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  /**
   * Returns the uuid that this host's member record has for a database of the same name. Null if there is none or the
   * local uuid takes precedence.
   */
  #inherited({ setting: { name, engine }, memory }: Known): string | null {
    const { registry, self } = this.#deps;
    const { drawn = false, uuid, applied, follows } = memory.known;
    if (!drawn || applied !== null || follows !== null) return null;
    const { engines = [] } = registry.state.members.get(self) ?? {};
    const found = engines.find((one) => one.name === name && one.engine === engine)?.uuid ?? uuid;
    return found === uuid ? null : found;
  }

  async #inherit(): Promise<void> {
    // Read the member record synchronously, because this host is about to overwrite its database list.
    const heirs = this.#known.flatMap((one) => {
      const uuid = this.#inherited(one);
      return uuid === null ? [] : [{ ...one, uuid }];
    });
    if (heirs.length === 0) return;
    const { log } = this.#deps;
    try {
      await Promise.all(heirs.map(({ memory, uuid }) => memory.adopt(uuid)));
      log.info(
        { engines: heirs.map(({ setting }) => setting.name) },
        "databases inherited their previous uuids",
      );
      this.#hasInherited.resolve();
    } catch (err) {
      log.warn({ err }, "failed to restore the databases' previous uuids");
    }
  }

  #partsFor({ params }: HostTask) {
    return { ...this.#demand(String(params["node"])).parts, neighbours: this.#neighbours };
  }

  /** Rejects with `cfg_error` if a change would give a database invalid options. */
  async #judge({ params }: HostTask): Promise<null> {
    const database = this.#demand(String(params["node"]));
    const { uuid, name, kind } = database;
    const { cfg = {} } = this.#deps.registry.state.nodes.get(uuid) ?? {};
    const change = Value.Parse(SetChange, params);
    if (change.promise === "safe" && (await database.parts.report())?.tls === true) {
      const why =
        "it speaks TLS, so that the hosts at its port cannot ask it which copies have a write; let the application send WAIT";
      throw new AppError("change_refused", { what: `make ${name} promise safe`, reason: why });
    }
    const reason = await database.faultOf(cfgAfter(cfg, change, kind));
    if (reason !== null) throw new AppError("cfg_error", { where: `the options of ${name}`, reason });
    return null;
  }

  async #restore(task: HostTask): Promise<unknown> {
    const { node, from } = task.params as unknown as RestoreParams;
    return this.#demand(node).restore(task, this.#backups.sourceAt(from), this.#backups.encryptionKeyFile);
  }

  /** Returns the running database with this uuid, or throws `not_found`. */
  #demand(uuid: string): Database {
    const database = this.#running.find((one) => one.uuid === uuid);
    if (database === undefined)
      throw new AppError("not_found", { what: `the database ${uuid} on this host` });
    return database;
  }
}
