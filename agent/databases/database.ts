import type { Locate } from "#agent/databases/engines/locate.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/engines.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { CfgRefused, EngineUnreachable, type Engine } from "#agent/databases/engines/engine.ts";
import type { Supervisor } from "#agent/supervision/supervisor.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engines.ts";
import type { OpenLogins } from "#shared/registry/queries/logins.ts";
import type { BackupKeeper } from "./backups/keeper.ts";
import type { BackupSource } from "./backups/store.ts";
import type { DataFiles } from "./engines/data-files.ts";
import type { HostedEngine } from "./engines/kind.ts";
import { Follower } from "./follower.ts";
import { CONSENT_MS, Consent } from "#shared/databases/consent.ts";
import type { MeshConsents } from "./consents.ts";
import { waitsForNewer } from "#shared/databases/waiting.ts";
import { HangWatch } from "./hang-watch.ts";
import { HeirWatch } from "./heir-watch.ts";
import { fence } from "./fencing.ts";
import { DRIVERS } from "./engines/kinds.ts";
import { LastWords } from "./last-words.ts";
import type { LeaseOffice } from "#agent/supervision/lease.ts";
import { MastershipKeeper } from "./mastership.ts";
import { Moving } from "./moving.ts";
import type { DatabaseMemory } from "./memory.ts";
import { renewFor } from "./renewal-task.ts";
import { Renewal } from "./renewal.ts";
import { restoreFor } from "./restore-task.ts";
import { SetLease, type Serving } from "./set-lease.ts";
import { Sharder } from "./sharder.ts";
import { timedCalls } from "#agent/supervision/timed-calls.ts";
import { uptimeMs } from "#agent/supervision/uptime.ts";

/** How long a status request waits for the engine's report. */
const REPORT_MS_MAX = 2000;
/** Messages from engines are truncated to this length. */
const TEXT_CHARS_MAX = 500;

interface Deps {
  readonly registry: Registry;
  /** This host's member id. */
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly supervisor: Supervisor;
  readonly office: LeaseOffice;
  readonly consents: MeshConsents;
  readonly memory: DatabaseMemory;
  readonly openLogins: OpenLogins;
  /** Records the duration of driver calls, if present. */
  readonly timings?: Timings;
  /** Whether the stopping agent is about to start again. See `MastershipKeeper`. */
  readonly returns: () => Promise<boolean>;
  readonly patienceMs: number;
  /** Returns a node's report from its host's agent, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
  /** Returns the version of an engine installed on this host, or null if unknown. */
  readonly installedVersion: (kind: EngineKind) => Promise<string | null>;
  /** Returns a node's full status from its host's agent. */
  readonly statusOf: (uuid: string) => Promise<EngineStatus | null>;
  /** Describes which two databases in the node's replica set have diverged; null if none have. */
  readonly rivals: (uuid: string) => Promise<string | null>;
  /** Explains why the node belongs to another host; null if it belongs to this host. */
  readonly elsewhere: (uuid: string) => string | null;
}

interface TaskParts {
  readonly clock: Clock;
  readonly registry: Registry;
  readonly kind: EngineKind;
  readonly follower: Follower;
  readonly renewal: Renewal;
  /** Returns the engine version that a restart would run, or null if unknown. */
  readonly installed: () => Promise<string | null>;
  readonly completeUpgrade: HostedEngine["completeUpgrade"];
  readonly report: () => Promise<EngineReport | null>;
}

type Parts = readonly [
  Engine,
  Follower,
  MastershipKeeper,
  HangWatch,
  HeirWatch,
  Renewal,
  Moving,
  Sharder | null,
];

/** A local database: its engine driver and the loops that manage it. */
export class Database implements AsyncDisposable {
  readonly name: string;
  readonly kind: EngineKind;
  readonly managed: boolean;
  readonly workDir: string;
  readonly agentDir: string;
  readonly locate: Locate;
  readonly #clock: Clock;
  readonly #memory: DatabaseMemory;
  readonly #registry: Registry;
  readonly #data: () => Promise<DataFiles>;
  readonly #installed: () => Promise<string | null>;
  readonly #completeUpgrade: HostedEngine["completeUpgrade"];
  readonly #consent: Consent;
  readonly #engine: Engine;
  readonly #follower: Follower;
  readonly #keeper: MastershipKeeper;
  readonly #hangs: HangWatch;
  readonly #heirs: HeirWatch;
  readonly #lastWords: LastWords;
  readonly #renewal: Renewal;
  readonly #moving: Moving;
  readonly #sharder: Sharder | null;
  /** The report request in flight, shared by concurrent callers. */
  #asked: Promise<EngineReport | null> | null = null;
  #last: EngineReport | null = null;
  /** Why the agent cannot access the database, if the cause needs operator action. */
  #barred: string | null = null;

  private constructor(
    { clock, memory, registry }: Deps,
    {
      setting,
      folder,
      locate,
      data,
      installed,
      completeUpgrade,
      lastWords,
      consent,
    }: {
      readonly setting: EngineSetting;
      readonly folder: string;
      readonly locate: Locate;
      readonly data: () => Promise<DataFiles>;
      readonly installed: () => Promise<string | null>;
      readonly completeUpgrade: HostedEngine["completeUpgrade"];
      readonly lastWords: LastWords;
      readonly consent: Consent;
    },
    parts: Parts,
  ) {
    this.#clock = clock;
    this.#memory = memory;
    this.name = setting.name;
    this.kind = setting.engine;
    this.managed = setting.managed;
    this.workDir = setting.workDir;
    this.agentDir = folder;
    this.locate = locate;
    this.#registry = registry;
    this.#data = data;
    this.#installed = installed;
    this.#completeUpgrade = completeUpgrade;
    this.#consent = consent;
    this.#lastWords = lastWords;
    [
      this.#engine,
      this.#follower,
      this.#keeper,
      this.#hangs,
      this.#heirs,
      this.#renewal,
      this.#moving,
      this.#sharder,
    ] = parts;
  }

  /** @param directory The agent's state directory for this database. */
  static async start(
    deps: Deps,
    {
      setting,
      folder,
      locate,
    }: { readonly setting: EngineSetting; readonly locate: Locate; readonly folder: string },
  ): Promise<Database> {
    const { uuid } = deps.memory.known;
    const started = (): void => {
      follower.started();
      keeper.wake();
      moving.wake();
      sharder?.wake();
    };
    // Process events can arrive before the components that handle them are constructed.
    const ready = Promise.withResolvers<void>();
    const { managed, workDir } = setting;
    const lastWords = new LastWords(workDir);
    const hosted = await DRIVERS[setting.engine].host(deps, setting, {
      uuid,
      folder,
      locate,
      watcher: {
        started: () => void ready.promise.then(started),
        ended: (reason) => {
          lastWords.ended(reason);
          void ready.promise.then(() => keeper.wake());
        },
      },
    });
    const engine = timedCalls(hosted.engine, deps.clock, ({ call, ...how }) =>
      deps.timings?.called(setting.engine, call, how),
    );
    const { shard } = hosted;
    const sharder = shard && new Sharder({ ...deps, shard }, { uuid, workDir });
    const renewal = new Renewal({ ...deps, ...hosted, engine }, setting);
    const follower = new Follower({
      ...deps,
      engine,
      renewal,
      isMaster: async (master) => (await deps.reportOf(master))?.takesWrites === true,
      rivals: () => deps.rivals(uuid),
      elsewhere: () => deps.elsewhere(uuid),
    });
    // Unmanaged processes send no start event, so polling detects restarts.
    const restarted = managed ? () => {} : started;
    const hangs = new HangWatch({ ...deps, engine, restarted, diverged: () => follower.wake() }, setting);
    const heirs = new HeirWatch({ ...deps, engine, refuses: (reason) => keeper.refuses(reason) }, { uuid });
    const consent = new Consent(deps.memory.known.consented === null ? undefined : uptimeMs() + CONSENT_MS);
    const told = () => heirs.told;
    const keeper = new MastershipKeeper({
      ...deps,
      uptimeMs,
      engine,
      leases: new SetLease({ ...deps, uptimeMs, told }, { node: uuid }),
      isBound: () => consent.binds(uptimeMs()),
      heir: (waitMs) => heirs.next(waitMs),
      works: worksOf(deps.supervisor, workDir),
      guard: () => hosted.guard(),
      hasEnded: async () => managed && deps.supervisor.hasEnded(workDir),
      fence: (leaseMs) => fence(deps, setting, leaseMs),
      onPromoted: () => {
        heirs.wake();
        follower.wake();
        sharder?.wake();
      },
    });
    const moving = new Moving(
      {
        ...deps,
        isBeside: () => deps.supervisor.isBeside(workDir),
        whyNotIsolated: () => deps.supervisor.whyNotIsolated(workDir),
        restart: () => renewal.restart(),
        handOn: (reason, signal) => keeper.handOn(reason, signal),
      },
      { uuid },
    );
    ready.resolve();
    renewal.start();
    follower.start();
    sharder?.start();
    keeper.start();
    heirs.start();
    hangs.start();
    moving.start();
    // A custom command may run any binary, so the installed version does not apply to it.
    const isOwn = managed && setting.command === null;
    const installed = async () => (isOwn ? deps.installedVersion(setting.engine) : null);
    const { data, completeUpgrade } = hosted;
    return new Database(
      deps,
      { setting, folder, locate, data, installed, completeUpgrade, lastWords, consent },
      [engine, follower, keeper, hangs, heirs, renewal, moving, sharder],
    );
  }

  get engine(): Engine {
    return this.#engine;
  }

  get uuid(): string {
    return this.#memory.known.uuid;
  }

  /**
   * Returns whether the primary may keep accepting writes without a quorum. While the grant lasts, this database
   * accepts none.
   */
  async agrees({ replicaset, term }: Serving): Promise<boolean> {
    if (!this.#consent.give(this.#registry.state.masters.get(replicaset), term, uptimeMs())) return false;
    await this.#memory.change({ consented: { replicaset, term } });
    return true;
  }

  /** Runs a job's task to reinitialize this database. See `renewFor`. */
  renew(task: HostTask): Promise<unknown> {
    const [clock, memory, follower, renewal] = [this.#clock, this.#memory, this.#follower, this.#renewal];
    return renewFor(task, { clock, memory, follower, renewal, report: () => this.#report() });
  }

  /** Runs a job's task to restore a backup from `source`. See `restoreFor`. */
  restore(task: HostTask, source: BackupSource, encryptionKeyFile: string | undefined): Promise<unknown> {
    const [clock, registry, follower, renewal] = [this.#clock, this.#registry, this.#follower, this.#renewal];
    const of = { uuid: this.uuid, kind: this.kind, data: this.#data, report: () => this.#report() };
    return restoreFor(task, { clock, registry, follower, renewal, source, encryptionKeyFile, ...of });
  }

  /** The components that job task handlers need. */
  get parts(): TaskParts {
    return {
      clock: this.#clock,
      registry: this.#registry,
      kind: this.kind,
      follower: this.#follower,
      renewal: this.#renewal,
      installed: this.#installed,
      completeUpgrade: this.#completeUpgrade,
      report: () => this.#report(),
    };
  }

  /** Notifies the database's loops of a registry change. */
  wake(): void {
    this.#keeper.wake();
    this.#follower.hear();
    this.#heirs.wake();
    this.#sharder?.wake();
  }

  /** Returns why the engine would reject these options; null if they are valid or cannot be checked now. */
  async faultOf(cfg: Readonly<Record<string, unknown>>): Promise<string | null> {
    try {
      await this.#engine.judge(cfg);
      return null;
    } catch (error) {
      return error instanceof CfgRefused ? cut(error.message) : null;
    }
  }

  async status(backups: Pick<BackupKeeper, "toldOf"> | null = null): Promise<EngineStatus> {
    const [report, installed] = await Promise.all([this.#report(), this.#installed().catch(() => null)]);
    if (report !== null) this.#lastWords.answered();
    const { applied, error } = this.#follower;
    const { copies } = this.#renewal;
    const backup = backups?.toldOf(this.uuid);
    const isOlder = installed !== null && report !== null && report.version !== installed;
    return {
      uuid: this.uuid,
      applied,
      error: cut(
        this.#barred ??
          (await this.#lastWords.tell()) ??
          waitsForNewer(this.#registry.state, this.uuid, {
            dataBytes: report?.dataBytes,
            generation: this.#memory.known.generation,
            until: report?.dataAt === undefined ? undefined : new Date(report.dataAt).toISOString(),
          }) ??
          error ??
          this.#keeper.error ??
          this.#sharder?.error ??
          null,
      ),
      report,
      ...(isOlder ? { installed } : {}),
      ...(this.#moving.isBeside ? { beside: true } : {}),
      ...(copies.length === 0 ? {} : { copies: [...copies] }),
      ...(backup === undefined ? {} : { backup }),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#moving[Symbol.asyncDispose]();
    const parts = [this.#follower, this.#keeper, this.#hangs, this.#heirs, this.#sharder].filter(
      (part) => part !== null,
    );
    await Promise.all(parts.map((part) => part[Symbol.asyncDispose]()));
    await this.#renewal[Symbol.asyncDispose]();
    await this.#engine[Symbol.asyncDispose]();
  }

  /** Returns the engine's report, or null if the engine does not respond in time. */
  async #report(): Promise<EngineReport | null> {
    const over = new AbortController();
    const late = this.#clock.sleep(REPORT_MS_MAX, over.signal).then(
      () => null,
      () => null,
    );
    this.#asked ??= this.#engine
      .report()
      .then(
        (report) => {
          this.#barred = null;
          return report;
        },
        (error: unknown) => {
          this.#barred = error instanceof EngineUnreachable && error.isLasting ? error.message : null;
          return null;
        },
      )
      .finally(() => {
        this.#asked = null;
      });
    const answer = await Promise.race([this.#asked, late]);
    over.abort();
    if (answer !== null) this.#last = answer;
    // A busy engine will resume in the same state, so reuse its last report.
    const report = answer ?? (this.#keeper.isBusy ? this.#last : null);
    if (report === null) return null;
    const replication = report.replication.map((link) => ({ ...link, error: cut(link.error) }));
    const { generation } = this.#memory.known;
    const warning = cut([report.warning, this.#moving.warning].filter(Boolean).join("; ") || null);
    return {
      ...report,
      ...(warning === null ? {} : { warning }),
      ...(generation === undefined ? {} : { generation }),
      ...(this.#consent.binds(uptimeMs()) ? { agreed: true } : {}),
      ...(this.#follower.hasDiverged ? { diverged: true } : {}),
      replication,
    };
  }
}

/** Returns a probe for whether the process has used CPU since the last call or is waiting for the disk. */
function worksOf(supervisor: Supervisor, workDir: string): () => Promise<boolean> {
  let before: number | null = null;
  return async () => {
    const now = await supervisor.activityOf(workDir);
    const worked = now !== null && (now.waitsForDisk || (before !== null && now.cpuTicks !== before));
    before = now?.cpuTicks ?? null;
    return worked;
  };
}

function cut(text: string | null): string | null {
  return text?.slice(0, TEXT_CHARS_MAX) ?? null;
}
