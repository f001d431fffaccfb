import { isDeepStrictEqual } from "node:util";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { consecutiveExits, restartDelayMs } from "#agent/host/supervision/restart-delay.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { changeOf } from "#shared/registry/level-6/instance-metadata.ts";
import { hasOneOffStarted, runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import {
  exitReasonOf,
  DISK_TEMPLATES,
  HOST_RESTARTED,
  INSTANCE_KINDS,
  type InstanceExit,
  type InstanceReport,
} from "#shared/model/instance-reports.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { migrationOutcomeOf, isMigrationRequested } from "#shared/instances/migration-outcome.ts";
import { retainsFiles } from "#shared/registry/queries/retained-files.ts";
import { needsFence } from "#shared/registry/queries/fencing.ts";
import { hasLocalDisks, hasUnrecordedDisks, isPinned } from "#shared/registry/queries/instances.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { OsInstaller } from "./definitions/os-installer.ts";
import type {
  Driver,
  Drivers,
  DriverStatus,
  ExitedStatus,
  InstancePaths,
  RunningStatus,
} from "./drivers/driver-interface.ts";
import type { InstanceLeases } from "./leases.ts";
import {
  RECONCILE_AGAIN,
  AWAITING_MIGRATION,
  AWAITING_VOLUME,
  GONE,
  IDLE_MS,
  RETRY_MS,
  trimOutputTail,
  runningOutcome,
  SERVING_REPLICA,
  STANDING_BY,
  STOPPING,
  type ReconcileOutcome,
} from "./reconcile-outcome.ts";
import { claimDisks, readHistory } from "./replication/writer-history.ts";
import type { ReplicationPrimary } from "./replication/primary.ts";
import type { StartSlots } from "./concurrent-start-limiter.ts";
import { StartTimings } from "./start-timings.ts";
import type { Install, InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import type { DiskTransfers } from "#agent/instances/transfer/disk-transfers.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { desiredInstanceOf } from "./desired-instance.ts";
import type { Provisioning } from "./provisioning.ts";
import { restartsAlways } from "#shared/registry/queries/group-behavior.ts";
import { cpuLimitOf } from "#shared/model/vcpus.ts";
import { unrequestedStopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import { reportKill } from "./kill-report.ts";
import { holdOf } from "#shared/registry/queries/held-workloads.ts";
import { ownVolumesOf } from "#shared/registry/queries/volumes.ts";
import type { HostVolumes } from "./volumes/host-volumes.ts";

const QUORUM_TIMEOUT_MS = 2500;
const CATCH_UP_TIMEOUT_MS = 1000;
const FILL_POLL_MS = 100;
/** A clean exit after less than this counts as a crash, such as that of a program that only prints its usage. */
const CLEAN_RUN_MS_MIN = 1000;

export interface StepDeps {
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
  readonly drivers: Drivers;
  readonly leases: Pick<
    InstanceLeases,
    "acquire" | "release" | "has" | "hasExpired" | "isExempt" | "exempt" | "endExemption"
  >;
  readonly storage: Pick<
    InstanceStorage,
    | "ensure"
    | "ensureWhileRunning"
    | "retire"
    | "retireIfSuperseded"
    | "removeRetired"
    | "remove"
    | "directoryOf"
  >;
  readonly primary: Pick<ReplicationPrimary, keyof ReplicationPrimary>;
  readonly transfers: Pick<DiskTransfers, "fetch">;
  /** Installs operating systems from OS definitions. Omitted if this host has none. */
  readonly definitions?: Pick<OsInstaller, "install">;
  /** Omitted if instances get nothing from the registry's secrets and images. */
  readonly provisioning?: Provisioning;
  /** Keeps a stopped instance's output beyond its removal. Never rejects. */
  readonly keepOutput?: (instance: Instance) => Promise<void>;
  /** See `FinalBackups.take`. Omitted if no disks are backed up. */
  readonly takeFinalBackup?: (instance: Instance, state: "stopped" | "running") => Promise<boolean>;
  /** Omitted if no container has a volume's record. */
  readonly volumes?: Pick<HostVolumes, "attach">;
  /** Limits concurrent instance starts. Unlimited if omitted. */
  readonly startSlots?: StartSlots;
}

/** What the reconcile steps need from the instance reconciler that runs them. */
interface StepOwner {
  isHeld(): boolean;
  reportedState(): InstanceReport["state"] | undefined;
  /** Why the last iteration failed. Empty if it did not. */
  reportedFailure(): string;
  /** Reports that disks are being fetched or installed, which may take long. */
  reportMaking(): void;
  /** Reports that the instance waits for this host from now on, unless its last start has failed. */
  reportStarting(): void;
}

/** Thrown when the local registry turns out to be stale. Restarts the reconcile iteration. */
export class StaleRegistryError extends Error {}

/** Moves one instance toward its state in the registry. Each step resumes any partly finished work. */
export class ReconcileSteps {
  readonly #deps: StepDeps;
  readonly #uuid: string;
  readonly #owner: StepOwner;
  /** Monotonic time of the pending stop request, or null if there is none. */
  #stoppingSinceMs: number | null = null;
  /** Number of consecutive unexpected exits, used for the restart backoff. */
  #crashCount = 0;
  startedMs = 0;
  startTimings: StartTimings | null = null;
  #retryMs: number | null = null;
  /** The instance's most recent exit that was not requested. */
  lastExit: InstanceExit | null = null;
  /** Aborts an installation in progress, since an image download may take hours. */
  #installing: AbortController | null = null;
  /** Whether this agent may have recorded a one-off instance's start, and has not tried to start it yet. */
  #isClaiming = false;
  #isAdopted = false;

  constructor(deps: StepDeps, uuid: string, owner: StepOwner) {
    this.#deps = deps;
    this.#uuid = uuid;
    this.#owner = owner;
  }

  get #instance(): Instance | undefined {
    return this.#deps.registry.state.instances.get(this.#uuid);
  }

  abortInstall(reason: Error): void {
    this.#installing?.abort(reason);
  }

  async next(signal: AbortSignal): Promise<ReconcileOutcome> {
    const early =
      (await this.#adopt()) ?? (await this.#reconcileReplica()) ?? (await this.#reconcileMigration());
    if (early !== null) return early;
    const instance = this.#instance;
    if (instance === undefined) return this.#killOrphan();
    if (instance.host !== this.#deps.self) return this.#release(instance);
    if (instance.deleting) return this.#delete(instance);
    if (instance.source !== null) return this.#fetchDisks(instance, signal);
    if (this.#owner.isHeld()) return this.#stopForHold(instance);
    return instance.wanted === "up"
      ? this.#ensureRunning(instance, signal)
      : this.#ensureStopped(instance, signal);
  }

  /** Reconciles this host's side of disk replication. Returns null if the iteration should continue. */
  async #reconcileReplica(): Promise<ReconcileOutcome | null> {
    const { registry, self, drivers } = this.#deps;
    const known = this.#instance;
    if (known === undefined || !DISK_TEMPLATES[known.diskTemplate].isMirrored) return null;
    await this.#tryProtectReplica(known);
    const status = await drivers.vm.inspect(this.#uuid);
    if (status.state !== "up" || status.replicaEpoch === undefined) return null;
    const { host, epoch, state } = this.#instance?.replica ?? {};
    const isNeeded = host === self && epoch === status.replicaEpoch && state !== "equal";
    if (isNeeded && state === "mirrored") await drivers.vm.drainReplica?.(this.#uuid);
    // After a restart, the local registry may be older than the running replica's epoch.
    if (isNeeded || registry.state.index < status.replicaEpoch) return SERVING_REPLICA;
    await drivers.vm.kill(this.#uuid);
    await drivers.vm.clearState(this.#uuid);
    return null;
  }

  /** Detaches the disk replica if needed. Errors must not block a stop, so only `#reconcileRunning` reports them. */
  async #tryProtectReplica(instance: Instance): Promise<void> {
    await this.#deps.primary.detachIfNeeded(instance).catch(() => undefined);
  }

  /** Reconciles this host's part in a current or past migration. Returns null if the iteration should continue. */
  async #reconcileMigration(): Promise<ReconcileOutcome | null> {
    const { registry, self, leases } = this.#deps;
    const known = this.#instance;
    if (known === undefined || !INSTANCE_KINDS[known.kind].isVm) return null;
    const driver = this.#driverOf(known);
    const status = await driver.inspect(this.#uuid);
    const instance = this.#instance ?? known;
    const { migration, host } = instance;
    if (migration !== undefined && host === self) {
      // Cancel the migration before any restart: the target may hold the complete state of the VM that exited here.
      if (status.state === "up" && isMigrationRequested(registry.state, this.#uuid))
        return this.#reconcileRunning(instance, driver, status);
      await this.#submit({ type: "instance.stays", uuid: this.#uuid, migration: migration.index });
      return RECONCILE_AGAIN;
    }
    if (status.state === "up" && status.migration !== undefined) {
      const outcome = migrationOutcomeOf(status.migration, this.#instance, {
        self,
        applied: registry.state.index,
      });
      if (outcome === "open") return AWAITING_MIGRATION;
      if (outcome === "runs" && !isPinned(instance) && !leases.has(this.#uuid))
        await leases.acquire(this.#uuid);
      await (outcome === "runs" ? driver.finishMigration?.(this.#uuid) : driver.kill(this.#uuid));
    }
    return this.#instance?.migration?.to === self ? AWAITING_MIGRATION : null;
  }

  /**
   * Catches up with the registry before the first decision about a process of an earlier agent run. After a crash, the
   * registry may be older than the process, and show it as stopped or on another host. Returns null once done.
   */
  async #adopt(): Promise<ReconcileOutcome | null> {
    if (this.#isAdopted) return null;
    const known = this.#instance;
    if (known === undefined) return this.#killOrphan();
    const status = await this.#driverOf(known).inspect(this.#uuid);
    try {
      if (status.state !== "absent") await this.#deps.registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    } catch {
      // An exited instance may restart without a quorum. Disk replicas and migration targets check the registry's age.
      if (status.state === "up" && status.replicaEpoch === undefined && status.migration === undefined)
        return { ...runningOutcome(status), settled: false, waitMs: RETRY_MS };
    }
    this.#isAdopted = true;
    return null;
  }

  async #fetchDisks(instance: Instance, signal: AbortSignal): Promise<ReconcileOutcome> {
    this.#owner.reportMaking();
    await this.#deps.transfers.fetch(instance, signal);
    await this.#submit({ type: "instance.arrived", uuid: this.#uuid, term: instance.term });
    return { state: "making", settled: false, waitMs: 0 };
  }

  async #ensureRunning(instance: Instance, signal: AbortSignal): Promise<ReconcileOutcome> {
    const driver = this.#driverOf(instance);
    const status = await driver.inspect(this.#uuid);
    if (status.state !== "up" && holdOf(this.#deps.registry.state, instance) !== null)
      return this.#awaitRelease(instance, status, signal);
    if (runOwnerOf(instance) !== undefined) return this.#runOnce(instance, driver, status, signal);
    const requestedRun = Math.max(instance.started, instance.restarted);
    if (status.state === "up") {
      const isCurrent =
        status.run >= instance.restarted && !this.#deps.provisioning?.usesFormerAddress(instance, status);
      if (isCurrent) return this.#reconcileRunning(instance, driver, status);
      if (!(await this.#tryStop(instance, driver))) return STOPPING;
    }
    if (status.state === "ended" && status.run >= requestedRun && this.#stoppingSinceMs === null) {
      await driver.kill(this.#uuid); // Kill any leftover processes of the instance.
      const nowMs = this.#deps.clock.monotonicMs();
      if (this.#retryMs === null) this.lastExit = this.#toExitReport(status);
      // Without an exit code, muster has stopped the instance on purpose.
      const isRestarted = status.code === 0 && restartsAlways(this.#deps.registry.state, this.#uuid);
      if (status.well && !isRestarted) {
        this.#retryMs ??= nowMs;
        await this.#tryProtectReplica(instance);
        await this.#recordDisks(instance);
        if (instance.replica?.state === "behind") await this.#ensureDisksAndReplica(instance, signal);
        return this.#settle("ended");
      }
      if (this.#retryMs === null) {
        const ranMs = nowMs - this.startedMs;
        const hasWorked = status.why === HOST_RESTARTED || (status.well && ranMs >= CLEAN_RUN_MS_MIN);
        this.#crashCount = hasWorked ? 0 : consecutiveExits(this.#crashCount, ranMs);
        this.#retryMs = nowMs + restartDelayMs(this.#crashCount);
        this.#deps.log[hasWorked ? "info" : "warn"](
          { reason: status.why },
          "instance exited and will be restarted",
        );
      }
      const waitMs = this.#retryMs - nowMs;
      const why = exitReasonOf(this.lastExit ?? this.#toExitReport(status));
      if (waitMs > 0 && this.#crashCount === 0) return { ...RECONCILE_AGAIN, waitMs };
      // A container that ends while its volume is filled has not started its program.
      const hasRun = instance.unfilled === undefined;
      if (waitMs > 0) return { state: "failed", why, hasRun, settled: true, waitMs };
    }
    return this.#start(instance, driver, signal);
  }

  /** Keeps a held instance from starting. One that has exited keeps its record of that. */
  async #awaitRelease(
    instance: Instance,
    status: DriverStatus,
    signal: AbortSignal,
  ): Promise<ReconcileOutcome> {
    if (status.state === "absent") await this.#ensureDisksAndReplica(instance, signal);
    return this.#settle("down");
  }

  /** A one-off instance starts at most once, and stays `ended` whatever its exit code. */
  async #runOnce(
    instance: Instance,
    driver: Driver,
    status: DriverStatus,
    signal: AbortSignal,
  ): Promise<ReconcileOutcome> {
    if (status.state === "up") return this.#reconcileRunning(instance, driver, status);
    const mayHaveRun = hasOneOffStarted(instance) && !this.#isClaiming;
    if (status.state === "absent" && !mayHaveRun) return this.#start(instance, driver, signal);
    await driver.kill(this.#uuid);
    const why = this.#owner.reportedFailure() || "its host has no record of how it ended";
    this.lastExit ??= this.#toExitReport(status.state === "ended" ? status : { why });
    return this.#settle("ended");
  }

  /** Records in the registry that a one-off instance starts, since a power loss may erase the host's own record. */
  async #claimRun(instance: Instance): Promise<void> {
    const { registry } = this.#deps;
    const { uuid } = instance;
    if (hasOneOffStarted(instance) && !this.#isClaiming) throw new StaleRegistryError();
    const wasClaiming = this.#isClaiming;
    // A claim whose response is lost may have committed.
    this.#isClaiming = true;
    const { result } = await registry.submit(
      { type: "instance.change", uuid, ...changeOf(instance, { one_off_started: true }) },
      {
        by: "agent",
        timeoutMs: QUORUM_TIMEOUT_MS,
        expect: { topic: "instances", id: uuid, version: versionOf(registry.state, "instances", uuid) },
      },
    );
    this.#isClaiming = wasClaiming && !result.ok;
    if (!result.ok) throw new StaleRegistryError();
  }

  async #start(instance: Instance, driver: Driver, signal: AbortSignal): Promise<ReconcileOutcome> {
    const { registry, clock, log, leases, storage, self, provisioning } = this.#deps;
    const timings = new StartTimings(clock);
    this.#owner.reportStarting();
    await driver.kill(this.#uuid);
    await this.#deps.primary.release();
    const paths = await this.#ensureDisks(instance, signal);
    // The steps until the start may take long, so the volumes are asked for again then.
    const early = this.#deps.volumes?.attach(instance);
    if (early !== undefined && "waitsFor" in early) return AWAITING_VOLUME;
    this.#installing = new AbortController();
    const provisions = await provisioning?.provide(
      instance,
      AbortSignal.any([signal, this.#installing.signal]),
    );
    timings.endPhase("disks");
    // An exempt instance needs no quorum. If there is one, it may say that the instance was replaced during a reboot.
    if (leases.isExempt(this.#uuid))
      await registry.readBarrier({ timeoutMs: CATCH_UP_TIMEOUT_MS }).catch(() => undefined);
    using _slot = await this.#deps.startSlots?.acquire(signal);
    let untilMs: number | null = null;
    if (needsFence(registry.state, instance)) {
      if (isPinned(instance)) await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
      else untilMs = await leases.acquire(this.#uuid);
      await this.#confirmFence(instance);
    } else await this.#unfence(instance);
    timings.endPhase("lease");
    const current = this.#instance;
    if (
      current?.host !== this.#deps.self ||
      current.wanted !== "up" ||
      holdOf(registry.state, current) !== null ||
      current.installed !== instance.installed ||
      current.system !== instance.system ||
      !isDeepStrictEqual(
        [current.env, current.files, current.params, current.disks],
        [instance.env, instance.files, instance.params, instance.disks],
      ) ||
      current.migration !== undefined
    )
      return RECONCILE_AGAIN;
    const { name, system: image, kind, diskTemplate } = current;
    if (INSTANCE_KINDS[kind].isGuest && DISK_TEMPLATES[diskTemplate].isShared)
      await claimDisks(storage.directoryOf(current), current, registry.state);
    const attached = this.#deps.volumes?.attach(current) ?? { mounts: [] };
    if ("waitsFor" in attached) return AWAITING_VOLUME;
    const run = Math.max(instance.started, instance.restarted);
    const desired = desiredInstanceOf(registry.state, self, current);
    if (runOwnerOf(current) !== undefined) await this.#claimRun(current);
    const up = await driver.start({
      ...desired,
      run,
      ...paths,
      ...provisions,
      volumeMounts: attached.mounts,
      untilMs,
    });
    timings.endPhase("program");
    this.startTimings = timings;
    this.startedMs = clock.monotonicMs();
    this.#retryMs = null;
    // An earlier stop request applied to the previous process, not to the new one.
    this.#stoppingSinceMs = null;
    log.info({ name, system: image, ms: timings.phasesMs }, "started an instance");
    return DISK_TEMPLATES[diskTemplate].isMirrored || current.unfilled !== undefined
      ? this.#reconcileRunning(current, driver, up)
      : runningOutcome(up);
  }

  async #reconcileRunning(
    instance: Instance,
    driver: Driver,
    status: RunningStatus,
  ): Promise<ReconcileOutcome> {
    const { registry, leases, storage, self } = this.#deps;
    this.#stoppingSinceMs = null;
    const limits = { memory: instance.memory.max, vcpus: cpuLimitOf(instance) };
    const isSame = status.memory === limits.memory && status.vcpus === limits.vcpus;
    const isApplied = isSame || (await driver.setLimits(this.#uuid, limits));
    const desired = desiredInstanceOf(registry.state, self, instance);
    const exposure = await this.#deps.provisioning?.exposureOf(instance, desired);
    const outdated = await this.#deps.provisioning?.outdatedIn(instance, status);
    const outcome = {
      ...runningOutcome(status),
      ...(!isApplied && { limits: status }),
      ...(exposure && { exposure }),
      ...(outdated && { outdated }),
    };
    try {
      if (needsFence(registry.state, instance)) {
        // An instance adopted from a previous agent run needs a new lease, but is up until the old one expires.
        if (!isPinned(instance) && !leases.has(this.#uuid)) await leases.acquire(this.#uuid);
        await this.#confirmFence(instance);
      } else await this.#unfence(instance);
      await this.#deps.primary.detachIfNeeded(instance);
      await this.#recordDisks(instance);
      if (instance.unfilled !== undefined && status.run > instance.unfilled.since) {
        if ((await driver.hasFilledVolumes?.(this.#uuid)) !== true)
          return { ...outcome, settled: false, waitMs: FILL_POLL_MS };
        await this.#record(instance, { type: "instance.change", uuid: this.#uuid, unfilled: [] });
      }
      try {
        if (instance.migration !== undefined) return outcome;
        const confirm = (): Promise<void> => this.#requireCurrentDevices(instance);
        const ensureDisks = (): Promise<InstancePaths> => storage.ensureWhileRunning(instance, confirm);
        if (driver.hotPlug !== undefined) await this.#backUpBeforeRemoval(instance, "running");
        await driver.hotPlug?.(desired, instance.disks, { ensureDisks, confirm });
      } finally {
        this.#deps.primary.resyncIfBehind(instance);
      }
      return outcome;
    } catch (error) {
      // If the instance has just exited, the next iteration reports that.
      if (error instanceof StaleRegistryError || (await driver.inspect(this.#uuid)).state !== "up")
        return RECONCILE_AGAIN;
      return { ...outcome, why: errorMessage(error) };
    }
  }

  /** Lets the instance run without a lease, once the cluster knows that it may. */
  async #unfence({ uuid, term }: Instance): Promise<void> {
    const { leases } = this.#deps;
    if (!leases.isExempt(uuid) && !(await this.#submit({ type: "instance.unfence", uuid, term })))
      throw new StaleRegistryError();
    await leases.exempt(uuid);
  }

  /** Reports that the instance may fail over again. It must hold a lease, unless its disks are local. */
  async #confirmFence({ uuid, unfencedAt: since }: Instance): Promise<void> {
    await this.#deps.leases.endExemption(uuid);
    if (since !== undefined) await this.#submit({ type: "instance.fence", uuid, since });
  }

  async #ensureDisksAndReplica(instance: Instance, signal: AbortSignal): Promise<void> {
    await this.#ensureDisks(instance, signal);
    this.#deps.primary.resyncIfBehind(instance);
  }

  async #ensureDisks(instance: Instance, signal: AbortSignal): Promise<InstancePaths> {
    const { storage } = this.#deps;
    const { uuid, diskTemplate } = instance;
    const driver = this.#driverOf(instance);
    const directory = DISK_TEMPLATES[diskTemplate].isMirrored ? storage.directoryOf(instance) : null;
    // A disk replica that never finished its initial sync is useless.
    if (directory !== null && (await readHistory(directory, uuid))?.unfinished !== undefined)
      await storage.remove(uuid, diskTemplate);
    const install: Install = async (paths, exposeDataDisks) => {
      if (driver.install === undefined) return;
      // Keep reporting the previous attempt's failure while retrying.
      if (this.#owner.reportedState() !== "failed") this.#owner.reportMaking();
      this.#installing = new AbortController();
      const combinedSignal = AbortSignal.any([signal, this.#installing.signal]);
      await driver.install(instance, paths, combinedSignal);
      await this.#deps.definitions?.install(instance, { ...paths, exposeDataDisks }, combinedSignal);
    };
    await this.#backUpBeforeRemoval(instance, "stopped");
    const paths = await storage.ensure(instance, install, () => this.#requireCurrentDevices(instance));
    await this.#recordDisks(instance);
    return paths;
  }

  /** Records that the disks exist. The job that asked for them may have failed, or been canceled, before they did. */
  async #recordDisks(instance: Instance): Promise<void> {
    if (hasUnrecordedDisks(instance))
      await this.#record(instance, { type: "instance.made", uuid: this.#uuid });
  }

  /** Submits a command that holds only for this version of the instance. */
  async #record(instance: Instance, command: Command): Promise<void> {
    if (this.#instance !== instance) throw new StaleRegistryError();
    const { registry } = this.#deps;
    const { uuid } = instance;
    const version = versionOf(registry.state, "instances", uuid);
    const { result } = await registry.submit(command, {
      by: "agent",
      timeoutMs: QUORUM_TIMEOUT_MS,
      expect: { topic: "instances", id: uuid, version },
    });
    if (!result.ok) throw new StaleRegistryError();
  }

  /**
   * Throws if the instance's host, disks or NICs were stale. After a restart or during a partition, this host may have
   * missed a new device.
   */
  async #requireCurrentDevices({ host, disks, nics }: Instance): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    const current = this.#instance;
    if (!isDeepStrictEqual([current?.host, current?.disks, current?.nics], [host, disks, nics]))
      throw new StaleRegistryError();
  }

  /** Keeps the instance stopped while still reconciling its disks. */
  async #ensureStopped(instance: Instance, signal: AbortSignal): Promise<ReconcileOutcome> {
    const driver = this.#driverOf(instance);
    if (!(await this.#tryStop(instance, driver))) return STOPPING;
    await driver.clearState(this.#uuid);
    await this.#ensureDisksAndReplica(instance, signal);
    this.#crashCount = 0;
    this.#retryMs = null;
    this.lastExit = null;
    return this.#settle("down");
  }

  /** Keeps the instance stopped while a holder reads or writes its disks. */
  async #stopForHold(instance: Instance): Promise<ReconcileOutcome> {
    const driver = this.#driverOf(instance);
    const isEnding = this.#stoppingSinceMs !== null || (await driver.inspect(this.#uuid)).state === "up";
    if (!(await this.#tryStop(instance, driver))) return STOPPING;
    await this.#deps.primary.release();
    // An instance stopped for access to its disks restarts afterwards. One that had exited on its own stays down.
    if (isEnding) await driver.clearState(this.#uuid);
    return { state: "down", isHeld: true, settled: true, waitMs: IDLE_MS };
  }

  /** Stops and releases an instance no longer assigned to this host. Its next host waits for the release. */
  async #release(instance: Instance): Promise<ReconcileOutcome> {
    const { registry, self, storage } = this.#deps;
    const driver = this.#driverOf(instance);
    // A stale registry may not show yet that the instance moved here, and the local disks would be the only copy.
    if (instance.host !== null && hasLocalDisks(instance)) {
      await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
      if (this.#instance !== instance) return RECONCILE_AGAIN;
    }
    if (!(await this.#tryStop(instance, driver))) return STOPPING;
    await driver.clearState(this.#uuid);
    await this.#deps.leases.release(this.#uuid);
    const { host, former, released, source, term, diskTemplate } = instance;
    await this.#deps.primary.release();
    if (host === null && former === self && !released) {
      await this.#deps.keepOutput?.(instance);
      await this.#submit({ type: "instance.released", uuid: this.#uuid, term });
      return { state: "stopping", settled: false, waitMs: 0 };
    }
    if (instance.replica?.host === self) return STANDING_BY;
    if (ownVolumesOf(registry.state, this.#uuid).some(({ replica }) => replica?.host === self)) {
      // What it has written outside its volumes must not come back with it.
      await this.#deps.keepOutput?.(instance);
      await driver.remove(this.#uuid);
      return STANDING_BY;
    }
    // The instance's disks, if any, have arrived on its new host, or were restored or rebuilt there.
    if (host !== null && source !== self) {
      if (this.#instance !== instance) return RECONCILE_AGAIN;
      if (!DISK_TEMPLATES[diskTemplate].isShared) {
        await storage.retireIfSuperseded(instance);
        await storage.remove(this.#uuid, diskTemplate);
      }
      await this.#deps.keepOutput?.(instance);
      await driver.remove(this.#uuid);
    }
    return GONE;
  }

  /** Precedes every step that can remove a disk. */
  async #backUpBeforeRemoval(instance: Instance, state: "stopped" | "running"): Promise<void> {
    if ((await this.#deps.takeFinalBackup?.(instance, state)) === false) throw new StaleRegistryError();
  }

  async #delete(instance: Instance): Promise<ReconcileOutcome> {
    const driver = this.#driverOf(instance);
    if (!(await this.#tryStop(instance, driver))) return STOPPING;
    await this.#deps.primary.release();
    await this.#backUpBeforeRemoval(instance, "stopped");
    await this.#deps.keepOutput?.(instance);
    await driver.remove(this.#uuid);
    await this.#deps.leases.release(this.#uuid);
    if (retainsFiles(this.#deps.registry.state, instance)) await this.#deps.storage.retire(instance);
    else await this.#deps.storage.removeRetired(instance);
    await this.#deps.storage.remove(this.#uuid, instance.diskTemplate);
    await this.#submit({ type: "instance.deleted", uuid: this.#uuid, term: instance.term });
    return { state: "stopping", settled: false, waitMs: 0 };
  }

  /** Kills an instance that is not in the registry. Its disks are kept, since no deletion was requested. */
  async #killOrphan(): Promise<ReconcileOutcome> {
    const { registry, drivers, leases, log } = this.#deps;
    for (const driver of Object.values(drivers)) {
      if ((await driver.inspect(this.#uuid)).state === "absent") continue;
      await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS }).catch((error: unknown) => {
        // A host that has left its cluster has no quorum to check with, and must stop the cluster's instances.
        if (!isKind(error, "not_in_cluster") || registry.state.cluster !== null) throw error;
      });
      if (this.#instance !== undefined) return { state: null, settled: false, waitMs: 0 };
      log.warn({}, "killing an instance that is not in the registry; its disks are kept");
      await driver.kill(this.#uuid);
      await driver.clearState(this.#uuid);
    }
    await leases.release(this.#uuid);
    return GONE;
  }

  /** Requests a stop and kills the instance after its grace period. Returns whether it has stopped. */
  async #tryStop(instance: Instance, driver: Driver): Promise<boolean> {
    const { clock, registry, leases } = this.#deps;
    const status = await driver.inspect(this.#uuid);
    const isRequested =
      instance.wanted !== "up" || (status.state === "up" && status.run < instance.restarted);
    const graceS = isRequested ? instance.graceS : unrequestedStopTimeoutOf(registry.state, instance);
    if (status.state === "up") {
      const nowMs = clock.monotonicMs();
      if (this.#stoppingSinceMs === null) {
        this.#stoppingSinceMs = nowMs;
        if (graceS > 0) await driver.requestStop(this.#uuid);
      }
      if (nowMs - this.#stoppingSinceMs < graceS * 1000) return false;
    }
    // Killing the instance also removes any leftover processes.
    await driver.kill(this.#uuid);
    // A user who asks for no grace period expects the kill.
    if (status.state === "up" && (graceS > 0 || !isRequested)) await reportKill(this.#deps, instance, graceS);
    // The fence has killed an instance whose lease ended while it was stopping.
    else if (this.#stoppingSinceMs !== null && status.state === "ended" && leases.hasExpired(this.#uuid))
      await reportKill(
        this.#deps,
        instance,
        Math.round((clock.monotonicMs() - this.#stoppingSinceMs) / 1000),
      );
    await this.#tryProtectReplica(instance);
    this.#stoppingSinceMs = null;
    return true;
  }

  #toExitReport({
    why,
    code,
    at = this.#deps.clock.now(),
    outputTail = "",
  }: Omit<ExitedStatus, "state" | "run" | "well">): InstanceExit {
    const redacted = this.#deps.provisioning?.redact(this.#instance ?? {}, outputTail) ?? outputTail;
    return { why, at, said: trimOutputTail(redacted), ...(code === undefined ? {} : { code }) };
  }

  async #settle(state: "down" | "ended"): Promise<ReconcileOutcome> {
    await this.#deps.leases.release(this.#uuid);
    return { state, settled: true, waitMs: IDLE_MS };
  }

  /** Submits a command. Returns false if it is refused: the instance has changed, and the next iteration handles that. */
  async #submit(command: Command): Promise<boolean> {
    const { result } = await this.#deps.registry.submit(command, {
      by: "agent",
      timeoutMs: QUORUM_TIMEOUT_MS,
    });
    return result.ok;
  }

  #driverOf({ kind }: Instance): Driver {
    return this.#deps.drivers[kind];
  }
}
