import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting, ReplicaCertificates } from "#agent/ports/database-engines.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { CfgRefused, EngineUnreachable, type Engine } from "#agent/databases/engines/engine-interface.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { ReplicaSetBackups } from "./backups/replica-set-backups.ts";
import type { EngineDriver, HostedEngine, HostingOptions } from "./engines/engine-hosting-interface.ts";
import { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import type { SetTerm } from "#shared/databases/ha/desired-replication-role.ts";
import { isBusy } from "#shared/databases/ha/step-primary.ts";
import { isLoading } from "#shared/databases/ha/readiness.ts";
import { holdsData } from "#shared/databases/ha/replica-set-view.ts";
import { REPORT_MS } from "#shared/databases/ha/timing.ts";
import { FAILSAFE_LEASE_MS } from "#shared/lib/limits.ts";
import { mayReplacePrimary } from "#shared/databases/ha/failsafe-delegation.ts";
import { FailsafeDelegate, type FailsafeChannel } from "#agent/databases/ha/failsafe-delegate.ts";
import type { LeaseRecipient } from "#agent/databases/engines/watchdog/messages.ts";
import { FailsafeGrant } from "#shared/databases/ha/failsafe-lease.ts";
import type { FailsafeLeaseRpc } from "#agent/databases/ha/failsafe-lease-rpc.ts";
import type { PortProbeRpc } from "#agent/databases/ha/port-probe-rpc.ts";
import { describeBlockedElection } from "#shared/databases/ha/blocked-election-message.ts";
import { ExitReason } from "./exit-reason.ts";
import type { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { IsolationRestarter } from "#agent/databases/isolation-restarter.ts";
import type { LocalStateStore } from "./local-state.ts";
import { runReinitializeTask } from "#agent/databases/tasks/reinitialize-replica.ts";
import { Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import { DiskGuard, type Standing } from "#agent/databases/data/disk-guard.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { writeQuorumOf } from "#shared/databases/availability.ts";
import { runRestoreTask, type RestoreDeps } from "#agent/databases/tasks/restore-backup.ts";
import { Sharder } from "#agent/databases/tasks/apply-sharding.ts";
import { timedCalls } from "#agent/host/supervision/measure-method-durations.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import { describeNewerPrimary } from "#shared/databases/ha/step-sync-permission.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { splitStorage } from "#shared/model/storage-fields.ts";
import { nodeOf } from "#shared/registry/queries/databases.ts";

const TEXT_CHARS_MAX = 500;
const SUSPENDED =
  "muster has stopped it, because it was filling its host's disk; it starts again once you free up space there";

interface Deps {
  readonly registry: Registry;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly uptimeMs: () => number;
  readonly log: Log;
  readonly driver: Pick<EngineDriver, "host" | "exitCausesIn">;
  readonly supervisor: Supervisor;
  readonly certificates?: ReplicaCertificates | undefined;
  readonly leaseManager: LeaseManager;
  readonly failsafeLeases: Pick<FailsafeLeaseRpc, "request">;
  readonly portProbes: Pick<PortProbeRpc, "reachedFrom">;
  /** `hasQuorum` resolves with true if the watchdog need not grant a failsafe lease, because a failover can follow. */
  readonly openFailsafeChannel: (
    recipient: LeaseRecipient,
    hasQuorum: () => Promise<boolean>,
  ) => FailsafeChannel;
  readonly localState: LocalStateStore;
  readonly openLogins: DecryptLogins;
  readonly timings?: Timings;
  /** Whether the stopping agent is about to start again. See `DatabaseLoop`. */
  readonly willRestart: () => Promise<boolean>;
  readonly busyTimeoutMs: () => number;
  /** Set if the database's directory is on no real disk. */
  readonly isDiskless?: true;
  /** Returns a node's report from its host's agent, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
  /** Returns the version of an engine installed on this host, or null if unknown. */
  readonly installedVersion: (kind: EngineKind, major?: number) => Promise<string | null>;
  readonly statusOf: (uuid: string) => Promise<EngineStatus | null>;
  /** Describes which two databases in the node's replica set have diverged; null if none have. */
  readonly describeDivergence: (uuid: string) => Promise<string | null>;
  /** Explains why the node belongs to another host; null if it belongs to this host. */
  readonly describeOtherOwner: (uuid: string) => string | null;
}

interface TaskParts {
  readonly clock: Clock;
  readonly registry: Registry;
  readonly kind: EngineKind;
  readonly loop: DatabaseLoop;
  readonly reinitializer: Reinitializer;
  /** Returns the engine version that a restart would run, or null if unknown. */
  readonly installed: () => Promise<string | null>;
  readonly completeUpgrade: HostedEngine["completeUpgrade"];
  readonly report: () => Promise<EngineReport | null>;
  /** Never rejects, as a switchover works without it. */
  readonly prepareSwitchover: () => Promise<void>;
}

interface Options extends Omit<HostingOptions, "uuid" | "watcher" | "retain"> {
  readonly setting: EngineSetting;
}

/** A local database: its engine driver and the loops that manage it. */
export class Database implements AsyncDisposable {
  readonly name: string;
  readonly kind: EngineKind;
  readonly managed: boolean;
  readonly workDir: string;
  readonly agentDir: string;
  readonly locate: Locate;
  readonly engine: Engine;
  readonly #clock: Clock;
  readonly #uptimeMs: () => number;
  readonly #localState: LocalStateStore;
  readonly #registry: Registry;
  readonly #hosted: HostedEngine;
  readonly #installed: () => Promise<string | null>;
  readonly #failsafeLease: FailsafeGrant;
  readonly #failsafeChannel: FailsafeChannel;
  readonly #failsafe: FailsafeDelegate;
  readonly #loop: DatabaseLoop;
  readonly #exitReason: ExitReason;
  readonly #reinitializer: Reinitializer;
  readonly #isolationRestarter: IsolationRestarter;
  readonly #sharder: Sharder | null;
  /** Null unless muster manages the database's files. */
  readonly #diskGuard: DiskGuard | null;
  /** The pending request for the database's status report, shared by concurrent callers. */
  #pendingReport: Promise<EngineReport | null> | null = null;
  #lastReport: EngineReport | null = null;
  /** Why the agent cannot access the database, if the cause needs operator action. */
  #accessError: string | null = null;

  private constructor(deps: Deps, options: Options, hosted: HostedEngine, exitReason: ExitReason) {
    const { setting } = options;
    const { managed, workDir } = setting;
    const { uuid } = deps.localState.current;
    const engine = timedCalls(hosted.engine, deps.clock, ({ call, ...how }) =>
      deps.timings?.recordDriverCall(setting.engine, call, how),
    );
    this.name = setting.name;
    this.kind = setting.engine;
    this.managed = managed;
    this.workDir = workDir;
    this.agentDir = options.directory;
    this.locate = options.locate;
    this.engine = engine;
    this.#clock = deps.clock;
    this.#uptimeMs = deps.uptimeMs;
    this.#localState = deps.localState;
    this.#registry = deps.registry;
    this.#hosted = hosted;
    this.#exitReason = exitReason;
    // A custom command may run any binary, so the installed version does not apply to it.
    const isOwn = managed && setting.command === null;
    const major = () => splitStorage(this.kind, nodeOf(deps.registry.state, uuid)?.cfg ?? {}).storage.version;
    this.#installed = async () => (isOwn ? deps.installedVersion(this.kind, major()) : null);
    const { sharding } = hosted;
    this.#sharder = sharding && new Sharder({ ...deps, engine, sharding }, { uuid, workDir });
    this.#reinitializer = new Reinitializer({ ...deps, ...hosted, engine }, setting);
    this.#failsafeLease = new FailsafeGrant(
      deps.localState.current.consented === null ? undefined : this.#uptimeMs() + FAILSAFE_LEASE_MS,
    );
    this.#failsafeChannel = deps.openFailsafeChannel(hosted.leaseRecipient, async () => {
      if (!mayReplacePrimary(deps.registry.state, uuid)) {
        this.#failsafe.refresh();
        return false;
      }
      return deps.leaseManager.renew().then(
        () => true,
        () => false,
      );
    });
    this.#failsafe = new FailsafeDelegate(this.#failsafeChannel, () => this.#loop.wake());
    this.#loop = new DatabaseLoop({
      ...deps,
      setting,
      engine,
      reinitializer: this.#reinitializer,
      exitReason,
      failsafe: this.#failsafe,
      hasGrantedFailsafeLease: () => this.#hasGranted() || this.#failsafe.isBehind,
      startWatchdog: () => hosted.startWatchdog(),
      onPhaseChange: () => this.#sharder?.wake(),
      diskLimits: () => this.#diskGuard?.limits,
    });
    this.#diskGuard =
      managed && engine.disk !== undefined && deps.isDiskless !== true
        ? new DiskGuard({
            ...deps,
            control: { usedBytes: () => this.#reinitializer.dataBytes(), ...engine.disk },
            space: () => readDiskSpace(workDir),
            standing: () => this.#standing(deps.reportOf),
            compactedBytes: () =>
              ENGINES[this.kind].hasDumps ? (this.#loop.state.report?.dataBytes ?? null) : null,
            process: this.#reinitializer,
            onLimitChange: () => this.#loop.wake(),
          })
        : null;
    this.#isolationRestarter = new IsolationRestarter(
      {
        ...deps,
        needsIsolation: () => deps.supervisor.awaitsIsolation(workDir),
        whyNotIsolated: () => deps.supervisor.whyNotIsolated(workDir),
        restart: () => this.#reinitializer.restart(),
        switchOver: (reason, signal) => this.#loop.switchOver(reason, signal),
      },
      { uuid },
    );
  }

  static async start(deps: Deps, options: Options): Promise<Database> {
    const { setting, ...paths } = options;
    // Process events can arrive before the components that handle them are constructed.
    const ready = Promise.withResolvers<Database>();
    const exitReason = new ExitReason(setting.workDir, deps.log, deps.driver.exitCausesIn);
    const hosted = await deps.driver.host(deps, setting, {
      uuid: deps.localState.current.uuid,
      ...paths,
      retain: async (...args) => (await ready.promise).#reinitializer.retain(...args),
      watcher: {
        started: () => void ready.promise.then((one) => one.#onProcessStart()),
        ended: (exit) => {
          exitReason.record(exit);
          void ready.promise.then((one) => one.#loop.wake({ type: "exited" }));
        },
      },
    });
    const database = new Database(deps, options, hosted, exitReason);
    ready.resolve(database);
    database.#reinitializer.start();
    database.#loop.wake();
    database.#sharder?.start();
    database.#isolationRestarter.start();
    database.#diskGuard?.start();
    return database;
  }

  #onProcessStart(): void {
    this.#loop.wake({ type: "started" });
    this.#isolationRestarter.wake();
    this.#sharder?.wake();
  }

  #standing(reportOf: Deps["reportOf"]): Standing {
    const { state } = this.#registry;
    const set = appliedSetOf(state, this.uuid);
    const primary = state.masters.get(set?.uuid ?? "")?.node ?? null;
    if (set === undefined || primary === null) return { type: "vacant" };
    const others = set.nodes.flatMap(({ uuid, off }) => (uuid === this.uuid || off ? [] : uuid));
    const quorum = writeQuorumOf(state, set) ?? 1;
    if (primary !== this.uuid)
      return {
        type: "follower",
        askOthers: async () => ({ quorum, reports: await Promise.all(others.map(reportOf)) }),
      };
    const reports = others.map((node) => this.#loop.state.peers[node]?.report ?? null);
    return { type: "primary", others: { quorum, reports } };
  }

  get uuid(): string {
    return this.#localState.current.uuid;
  }

  /**
   * Returns whether this replica grants its primary a failsafe lease, to keep accepting writes without a quorum. While
   * the grant lasts, the replica accepts none.
   */
  async grantFailsafeLease({ replicaset, term }: SetTerm): Promise<boolean> {
    if (!this.#failsafeLease.grant(this.#registry.state.masters.get(replicaset), term, this.#uptimeMs()))
      return false;
    await this.#localState.change({ consented: { replicaset, term } });
    return true;
  }

  reinitialize(task: HostTask): Promise<unknown> {
    return runReinitializeTask(task, { ...this.parts, localState: this.#localState });
  }

  restore(task: HostTask, sources: RestoreDeps): Promise<unknown> {
    const { data, archive, queryAs } = this.#hosted;
    return runRestoreTask(task, { ...this.parts, ...sources, uuid: this.uuid, data, archive, queryAs });
  }

  get archive(): HostedEngine["archive"] {
    return this.#hosted.archive;
  }

  get parts(): TaskParts {
    return {
      clock: this.#clock,
      registry: this.#registry,
      kind: this.kind,
      loop: this.#loop,
      reinitializer: this.#reinitializer,
      installed: this.#installed,
      completeUpgrade: this.#hosted.completeUpgrade,
      report: () => this.#report(),
      prepareSwitchover: async () => {
        if (this.#loop.state.phase === "primary") await this.#hosted.prepareSwitchover?.().catch(() => {});
      },
    };
  }

  /** Notifies the database's loops of a registry change. */
  wake(): void {
    this.#loop.wake();
    this.#sharder?.wake();
  }

  /** Returns why the engine would reject these options; null if they are valid or cannot be checked now. */
  async validateOptions(cfg: Readonly<Record<string, unknown>>): Promise<string | null> {
    try {
      await this.engine.validateOptions(cfg);
      return null;
    } catch (error) {
      return error instanceof CfgRefused ? truncate(error.message) : null;
    }
  }

  async status(backups: Pick<ReplicaSetBackups, "backupStatusOf"> | null = null): Promise<EngineStatus> {
    const [report, installed] = await Promise.all([this.#report(), this.#installed().catch(() => null)]);
    if (report !== null) this.#exitReason.clear();
    const { applied, error } = this.#loop;
    const { copies } = this.#reinitializer;
    const { repairedMs } = this.#localState.current;
    const backup = backups?.backupStatusOf(this.uuid);
    const isOlder = installed !== null && report !== null && report.version !== installed;
    const fault = this.#reinitializer.isSuspended
      ? SUSPENDED
      : (this.#accessError ?? (await this.#exitReason.describe()));
    const election =
      fault === null
        ? describeBlockedElection(this.#registry.state, this.uuid, {
            dataBytes: report?.dataBytes,
            isEmpty: report !== null && !isLoading(report) && !holdsData(report, this.kind),
            generation: this.#localState.current.generation,
            until: report?.dataAt === undefined ? undefined : new Date(report.dataAt).toISOString(),
          })
        : null;
    return {
      uuid: this.uuid,
      applied: applied ?? this.#sharder?.applied ?? null,
      error: truncate(
        fault ??
          (election && `${election.awaits}; ${election.advice}`) ??
          error ??
          describeNewerPrimary(
            this.kind,
            this.#loop.state,
            this.#localState.current,
            appliedSetOf(this.#registry.state, this.uuid),
          ) ??
          this.#loop.state.tenure?.error ??
          this.#sharder?.error ??
          null,
      ),
      ...(election && { awaits: election.awaits.slice(0, TEXT_CHARS_MAX) }),
      report,
      ...this.#reinitializer.turn.statusWith(report, this.#reinitializer.isBusy),
      ...(isOlder ? { installed } : {}),
      ...(this.#isolationRestarter.needsIsolation ? { beside: true } : {}),
      ...(copies.length === 0 ? {} : { copies: [...copies] }),
      ...(repairedMs !== undefined && { repairedMs }),
      ...(backup === undefined ? {} : { backup }),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#diskGuard?.[Symbol.dispose]();
    await this.#isolationRestarter[Symbol.asyncDispose]();
    await Promise.all([this.#loop[Symbol.asyncDispose](), this.#sharder?.[Symbol.asyncDispose]()]);
    await this.#reinitializer[Symbol.asyncDispose]();
    await this.engine[Symbol.asyncDispose]();
    await this.#failsafeChannel[Symbol.asyncDispose]();
  }

  #hasGranted(): boolean {
    const nowMs = this.#uptimeMs();
    return this.#failsafeLease.isActive(nowMs) || this.#failsafe.hasGranted(nowMs);
  }

  /** Returns the engine's report, or null if the engine does not respond in time. */
  async #report(): Promise<EngineReport | null> {
    const { confirmsFrom } = this.#loop.state.config;
    this.#pendingReport ??= this.engine
      .report()
      .then(
        (report) => {
          this.#accessError = null;
          return { ...report, confirmsFrom };
        },
        (error: unknown) => {
          const isSilent = error instanceof EngineUnreachable && !error.needsOperator;
          this.#accessError = isSilent ? null : errorMessage(error);
          return null;
        },
      )
      .finally(() => {
        this.#pendingReport = null;
      });
    const response = await raceTimeout(this.#clock, REPORT_MS, this.#pendingReport, () => null);
    if (response !== null) this.#lastReport = response;
    // A busy engine will resume in the same state, so reuse its last report.
    const report = response ?? (isBusy(this.#loop.state) ? this.#lastReport : null);
    if (report === null) return null;
    const replication = report.replication.map((link) => ({ ...link, error: truncate(link.error) }));
    const { generation } = this.#localState.current;
    const { refusesBelow } = this.#failsafe;
    const { blockedPorts } = this.#loop.state;
    const warning = truncate(
      [report.warning, this.#isolationRestarter.warning].filter(Boolean).join("; ") || null,
    );
    return {
      ...report,
      ...this.#diskGuard?.report,
      ...(report.isMemoryFull === true && { refuses: report.refuses ?? "" }),
      ...(this.#reinitializer.isRestarting && { isRestarting: true }),
      ...(response === null && { isBusy: true }),
      ...(warning === null ? {} : { warning }),
      ...(generation === undefined ? {} : { generation }),
      ...(this.#hasGranted() ? { agreed: true } : {}),
      ...(blockedPorts !== null && { blockedPorts: [...blockedPorts] }),
      ...(refusesBelow !== null && { refusesBelow }),
      ...(this.#loop.state.config.divergence !== null ? { diverged: true } : {}),
      replication,
    };
  }
}

function truncate(text: string | null): string | null {
  return text?.slice(0, TEXT_CHARS_MAX) ?? null;
}
