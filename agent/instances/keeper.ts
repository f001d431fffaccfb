import { isDeepStrictEqual } from "node:util";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { endsInRow, restartDelayMs } from "#agent/supervision/restart-delay.ts";
import { Rounds } from "#agent/supervision/rounds.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import {
  DISK_TEMPLATES,
  INSTANCE_KINDS,
  INSTANCE_WHY_CHARS_MAX,
  type InstanceEnd,
  type InstanceReport,
} from "#shared/model/instances.ts";
import type { Command } from "#shared/registry/commands.ts";
import { fateOf, isMigrationAsked } from "#shared/instances/migration.ts";
import { isReplaced } from "#shared/registry/queries/elastic.ts";
import { hasOwnDisks, isPinned } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Definitions } from "./definitions/definitions.ts";
import type { Driver, Drivers, Ended, Place, Up } from "./drivers/driver.ts";
import type { InstanceLeases } from "./leases.ts";
import {
  AGAIN,
  AWAITING,
  GONE,
  IDLE_MS,
  lastWords,
  reasonOf,
  RETRY_MS,
  runs,
  SERVING,
  STANDING_BY,
  STOPPING,
  type Outcome,
} from "./outcome.ts";
import { claim, readHistory } from "./replicas/history.ts";
import type { Primary } from "./replicas/primary.ts";
import type { StartSlots } from "./start-slots.ts";
import { StartTimes } from "./start-times.ts";
import { DisksLost, type Install, type Storage } from "./storage.ts";
import type { Transfers } from "./transfers.ts";
import { wantedOf } from "./wanted.ts";

const BARRIER_MS = 2500;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
  readonly drivers: Drivers;
  readonly leases: Pick<InstanceLeases, "take" | "drop" | "has">;
  readonly storage: Pick<Storage, "make" | "change" | "retire" | "removeRetired" | "remove" | "folderOf">;
  /** Manages the instance's disk replica, if it has one. */
  readonly primary: Pick<Primary, keyof Primary>;
  readonly transfers: Pick<Transfers, "fetch">;
  /** Omitted if this host has no OS definitions. */
  readonly definitions?: Pick<Definitions, "install">;
  /** Limits concurrent instance starts. Unlimited if omitted. */
  readonly startSlots?: StartSlots;
  /** Called when the instance's report changes. */
  readonly onChange: () => void;
  /** Called when nothing of the instance remains on this host. */
  readonly onGone: () => void;
}

/** An exit within this time after a start is reported to the job that started the instance. */
const FIRST_MOMENTS_MS = 500;
const FIRST_CHECK_MS = 50;

/** Thrown when the local registry turns out to be stale. Restarts the reconcile iteration. */
class Outdated extends Error {}

/** Reconciles one instance on this host with the registry. Each iteration resumes any partly finished work. */
export class InstanceKeeper implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #uuid: string;
  readonly #rounds: Rounds;
  readonly #waiting = new Set<(outcome: Outcome) => void>();
  #report: InstanceReport | null = null;
  /** Monotonic time of the pending stop request, or null if there is none. */
  #endsSinceMs: number | null = null;
  /** Number of consecutive unexpected exits, used for the restart backoff. */
  #ends = 0;
  #startedMs = 0;
  #times: StartTimes | null = null;
  #retryMs: number | null = null;
  /** The instance's most recent exit that was not requested. */
  #end: InstanceEnd | null = null;
  /** Aborts an installation in progress, since an image download may take hours. */
  #installing: AbortController | null = null;
  /** Tail of the queue that serializes reconcile iterations and exclusive operations. */
  #turn: Promise<unknown> = Promise.resolve();
  /** Active `hold` handles. The instance stays stopped while there are any. */
  readonly #holders = new Set<object>();

  constructor(deps: Deps, uuid: string) {
    this.#deps = { ...deps, log: deps.log.child({ instance: uuid }) };
    this.#uuid = uuid;
    this.#rounds = new Rounds(deps, (signal) => this.#inTurn(() => this.#round(signal)));
  }

  /** Timings of the instance's last start on this host. Each start creates a new object. */
  get startTimes(): StartTimes | null {
    return this.#times;
  }

  get primary(): Deps["primary"] {
    return this.#deps.primary;
  }

  /** Null while there is nothing to report. */
  get report(): InstanceReport | null {
    return this.#report;
  }

  start(): void {
    this.#rounds.start();
  }

  wake(): void {
    if (this.#instance?.deleting) this.#installing?.abort(new Error("it is being deleted"));
    this.#rounds.wake();
  }

  /**
   * Resolves with the instance's state once it matches the registry, or has started and then exited on its own. Rejects
   * if reconciling fails or the signal aborts.
   */
  async settled(signal: AbortSignal): Promise<InstanceReport["state"] | null> {
    signal.throwIfAborted();
    const over = Promise.withResolvers<never>();
    const stop = (): void => over.reject(signal.reason as Error);
    signal.addEventListener("abort", stop, { once: true });
    try {
      // An iteration already in progress may be using older registry state than the caller has seen.
      this.wake();
      for (;;) {
        const { settled, state, why = "", hasRun = false } = await Promise.race([this.#next(), over.promise]);
        if (!settled) continue;
        if (state === "failed" ? hasRun : why === "") return state;
        const name = this.#instance?.name ?? this.#uuid;
        throw new AppError("change_refused", { what: `make ${name} as it is to be`, reason: why });
      }
    } finally {
      signal.removeEventListener("abort", stop);
    }
  }

  /** Returns why the instance exited right after its start, or null if it keeps running. */
  async endedAtOnce(signal: AbortSignal): Promise<string | null> {
    const { clock } = this.#deps;
    const lateMs = this.#startedMs + FIRST_MOMENTS_MS;
    while (this.#report?.state === "up" && clock.monotonicMs() < lateMs)
      await clock.sleep(FIRST_CHECK_MS, signal);
    const { state, end } = this.#report ?? {};
    return end !== undefined && (state === "failed" || state === "ended") ? reasonOf(end) : null;
  }

  /**
   * Stops the instance and leaves its disks untouched, regardless of the registry, until the result is disposed.
   * Rejects like `settled`.
   */
  async hold(signal: AbortSignal): Promise<Disposable> {
    const held = {
      [Symbol.dispose]: (): void => {
        if (this.#holders.delete(held)) this.wake();
      },
    };
    this.#holders.add(held);
    try {
      await this.settled(signal);
      return held;
    } catch (error) {
      held[Symbol.dispose]();
      throw error;
    }
  }

  /** Runs `work` between two reconcile iterations, then triggers the next iteration. */
  alone<T>(work: () => Promise<T>): Promise<T> {
    return this.#inTurn(work).finally(() => this.wake());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#rounds[Symbol.asyncDispose]();
    await this.primary[Symbol.asyncDispose]();
  }

  get #instance(): Instance | undefined {
    return this.#deps.registry.state.instances.get(this.#uuid);
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const turn = this.#turn.then(work, work);
    this.#turn = turn;
    return turn;
  }

  #next(): Promise<Outcome> {
    return new Promise((resolve) => {
      this.#waiting.add(resolve);
    });
  }

  async #round(signal: AbortSignal): Promise<number> {
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    const outcome = await this.#step(signal).catch((error: unknown): Outcome => {
      if (error instanceof Outdated) return AGAIN;
      const why = error instanceof Error ? error.message : String(error);
      if (why !== this.#report?.why)
        this.#deps.log.warn({ err: error }, "failed to reconcile an instance; retrying");
      const lost = error instanceof DisksLost ? error.disks : [];
      return { state: "failed", why, lost, settled: true, waitMs: RETRY_MS };
    });
    this.#tell(outcome);
    // Callers that began waiting during this iteration get the next iteration's outcome.
    if (outcome.state === null && !outcome.standsBy && this.#waiting.size === 0) this.#deps.onGone();
    for (const told of waiting) told(outcome);
    return outcome.waitMs;
  }

  #tell({ state, why = "", limits, port, lost = [] }: Outcome): void {
    const before = JSON.stringify(this.#report);
    const instance = this.#instance;
    const { memory, vcpus } = limits ?? { memory: instance?.memory.max ?? 0, vcpus: instance?.vcpus ?? 0 };
    const text = why.slice(0, INSTANCE_WHY_CHARS_MAX).toWellFormed();
    const more = {
      ...(port === undefined ? {} : { port }),
      ...(this.#end === null ? {} : { end: this.#end }),
      ...(lost.length === 0 ? {} : { lost: [...lost] }),
    };
    this.#report = state === null ? null : { uuid: this.#uuid, state, memory, vcpus, why: text, ...more };
    if (JSON.stringify(this.#report) !== before) this.#deps.onChange();
  }

  async #step(signal: AbortSignal): Promise<Outcome> {
    const early = (await this.#mirror()) ?? (await this.#migrate());
    if (early !== null) return early;
    const instance = this.#instance;
    if (instance === undefined) return this.#abandon();
    if (instance.host !== this.#deps.self) return this.#leave(instance);
    if (instance.deleting) return this.#delete(instance);
    if (instance.source !== null) return this.#bring(instance, signal);
    if (this.#holders.size > 0) return this.#standStill(instance);
    return instance.wanted === "up" ? this.#run(instance, signal) : this.#rest(instance, signal);
  }

  /** Reconciles this host's side of disk replication. Returns null if the iteration should continue. */
  async #mirror(): Promise<Outcome | null> {
    const { registry, self, drivers } = this.#deps;
    const known = this.#instance;
    if (known === undefined || !DISK_TEMPLATES[known.diskTemplate].isMirrored) return null;
    await this.#guard(known);
    const seen = await drivers.vm.see(this.#uuid);
    if (seen.state !== "up" || seen.replicaEpoch === undefined) return null;
    const { host, epoch, state } = this.#instance?.replica ?? {};
    const isNeeded = host === self && epoch === seen.replicaEpoch && state !== "equal";
    if (isNeeded && state === "mirrored") await drivers.vm.drainReplica?.(this.#uuid);
    // After a restart, the local registry may be older than the running replica's epoch.
    if (isNeeded || registry.state.index < seen.replicaEpoch) return SERVING;
    await drivers.vm.kill(this.#uuid);
    await drivers.vm.forget(this.#uuid);
    return null;
  }

  /**
   * Ignores replication errors so that they cannot block a stop. `#reconcileRunning` reports them for a running
   * instance.
   */
  async #guard(instance: Instance): Promise<void> {
    await this.primary.guard(instance).catch(() => undefined);
  }

  /** Reconciles this host's part in a current or past migration. Returns null if the iteration should continue. */
  async #migrate(): Promise<Outcome | null> {
    const { registry, self, leases } = this.#deps;
    const known = this.#instance;
    if (known === undefined || !INSTANCE_KINDS[known.kind].isMachine) return null;
    const driver = this.#driverOf(known);
    const seen = await driver.see(this.#uuid);
    const instance = this.#instance ?? known;
    const { migration, host } = instance;
    if (migration !== undefined && host === self) {
      // Cancel the migration before any restart: the target may hold the complete state of the VM that exited here.
      if (seen.state === "up" && isMigrationAsked(registry.state, this.#uuid))
        return this.#goOn(instance, driver, seen);
      await this.#say({ type: "instance.stays", uuid: this.#uuid, migration: migration.index });
      return AGAIN;
    }
    if (seen.state === "up" && seen.migration !== undefined) {
      const fate = fateOf(seen.migration, this.#instance, { self, applied: registry.state.index });
      if (fate === "open") return AWAITING;
      if (fate === "runs" && !isPinned(instance) && !leases.has(this.#uuid)) await leases.take(this.#uuid);
      await (fate === "runs" ? driver.conclude?.(this.#uuid) : driver.kill(this.#uuid));
    }
    return this.#instance?.migration?.to === self ? AWAITING : null;
  }

  /** Fetches the instance's disks from its previous host. */
  async #bring(instance: Instance, signal: AbortSignal): Promise<Outcome> {
    this.#tell({ state: "making", settled: false, waitMs: 0 });
    await this.#deps.transfers.fetch(instance, signal);
    await this.#say({ type: "instance.arrived", uuid: this.#uuid, term: instance.term });
    return { state: "making", settled: false, waitMs: 0 };
  }

  async #run(instance: Instance, signal: AbortSignal): Promise<Outcome> {
    const driver = this.#driverOf(instance);
    const seen = await driver.see(this.#uuid);
    const ordered = Math.max(instance.started, instance.restarted);
    if (seen.state === "up") {
      if (seen.run >= instance.restarted) return this.#goOn(instance, driver, seen);
      if (!(await this.#hasEnded(instance, driver))) return STOPPING;
    }
    if (seen.state === "ended" && seen.run >= ordered) {
      await driver.kill(this.#uuid); // Kill any leftover processes.
      const nowMs = this.#deps.clock.monotonicMs();
      if (this.#retryMs === null) this.#end = this.#endOf(seen);
      if (seen.well) {
        this.#retryMs ??= nowMs;
        await this.#guard(instance);
        if (instance.replica?.state === "behind") await this.#follow(instance, signal);
        return this.#settle("ended");
      }
      if (this.#retryMs === null) {
        this.#ends = endsInRow(this.#ends, nowMs - this.#startedMs);
        this.#retryMs = nowMs + restartDelayMs(this.#ends);
        this.#deps.log.warn({ reason: seen.why }, "instance exited and will be restarted");
      }
      const waitMs = this.#retryMs - nowMs;
      const why = reasonOf(this.#end ?? this.#endOf(seen));
      if (waitMs > 0) return { state: "failed", why, hasRun: true, settled: true, waitMs };
    }
    return this.#start(instance, driver, signal);
  }

  async #start(instance: Instance, driver: Driver, signal: AbortSignal): Promise<Outcome> {
    const { registry, clock, log, leases, storage, self } = this.#deps;
    const times = new StartTimes(clock);
    await driver.kill(this.#uuid);
    await this.primary.letGo();
    const place = await this.#make(instance, signal);
    times.done("disks");
    using _slot = await this.#deps.startSlots?.take(signal);
    let untilMs: number | null = null;
    if (isPinned(instance)) await registry.readBarrier({ timeoutMs: BARRIER_MS });
    else untilMs = await leases.take(this.#uuid);
    times.done("lease");
    const now = this.#instance;
    if (
      now?.host !== this.#deps.self ||
      now.wanted !== "up" ||
      now.installed !== instance.installed ||
      now.migration !== undefined
    )
      return AGAIN;
    const { name, system, kind, diskTemplate } = now;
    if (INSTANCE_KINDS[kind].isGuest && DISK_TEMPLATES[diskTemplate].isShared)
      await claim(storage.folderOf(now), now, registry.state);
    const run = Math.max(instance.started, instance.restarted);
    const up = await driver.start({ ...wantedOf(registry.state, self, now), run, ...place, untilMs });
    times.done("program");
    this.#times = times;
    this.#startedMs = clock.monotonicMs();
    this.#retryMs = null;
    // An earlier stop request applied to the previous process, not to the new one.
    this.#endsSinceMs = null;
    log.info({ name, system, ms: times.parts }, "started an instance");
    return DISK_TEMPLATES[diskTemplate].isMirrored ? this.#goOn(now, driver, up) : runs(up);
  }

  async #goOn(instance: Instance, driver: Driver, seen: Up): Promise<Outcome> {
    const { registry, leases, storage, self } = this.#deps;
    this.#endsSinceMs = null;
    // Take a lease for an instance adopted from a previous agent run.
    if (!isPinned(instance) && !leases.has(this.#uuid)) await leases.take(this.#uuid);
    const limits = { memory: instance.memory.max, vcpus: instance.vcpus };
    const isSame = seen.memory === limits.memory && seen.vcpus === limits.vcpus;
    const going =
      isSame || (await driver.limit(this.#uuid, limits)) ? runs(seen) : { ...runs(seen), limits: seen };
    try {
      await this.primary.guard(instance);
      try {
        if (instance.migration !== undefined) return going;
        const wanted = wantedOf(registry.state, self, instance);
        const confirm = (): Promise<void> => this.#confirm(instance);
        const makeDisks = (): Promise<Place> => storage.change(instance, confirm);
        await driver.adjust?.(wanted, instance.disks, { makeDisks, confirm });
      } finally {
        this.primary.follow(instance);
      }
      return going;
    } catch (error) {
      // If the instance has just exited, the next iteration reports that.
      if (error instanceof Outdated || (await driver.see(this.#uuid)).state !== "up") return AGAIN;
      return { ...going, why: error instanceof Error ? error.message : String(error) };
    }
  }

  /** Brings a stopped instance's disks up to date, then its disk replica. */
  async #follow(instance: Instance, signal: AbortSignal): Promise<void> {
    await this.#make(instance, signal);
    this.primary.follow(instance);
  }

  async #make(instance: Instance, signal: AbortSignal): Promise<Place> {
    const { storage } = this.#deps;
    const { uuid, diskTemplate } = instance;
    const driver = this.#driverOf(instance);
    const folder = DISK_TEMPLATES[diskTemplate].isMirrored ? storage.folderOf(instance) : null;
    // A disk replica that never finished its initial sync is useless.
    if (folder !== null && (await readHistory(folder, uuid))?.unfinished !== undefined)
      await storage.remove(uuid, diskTemplate);
    const install: Install = async (place, exposeDataDisks) => {
      if (driver.install === undefined) return;
      // Keep reporting the previous attempt's failure while retrying.
      if (this.#report?.state !== "failed") this.#tell({ state: "making", settled: false, waitMs: 0 });
      this.#installing = new AbortController();
      const either = AbortSignal.any([signal, this.#installing.signal]);
      await driver.install(instance, place, either);
      await this.#deps.definitions?.install(instance, { ...place, exposeDataDisks }, either);
    };
    return storage.make(instance, install, () => this.#confirm(instance));
  }

  /**
   * Throws if the instance's host, disks or NICs were stale. After a restart or during a partition, this host may have
   * missed a new device.
   */
  async #confirm({ host, disks, nics }: Instance): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: BARRIER_MS });
    const now = this.#instance;
    if (!isDeepStrictEqual([now?.host, now?.disks, now?.nics], [host, disks, nics])) throw new Outdated();
  }

  /** Keeps the instance stopped while still reconciling its disks. */
  async #rest(instance: Instance, signal: AbortSignal): Promise<Outcome> {
    const driver = this.#driverOf(instance);
    if (!(await this.#hasEnded(instance, driver))) return STOPPING;
    await driver.forget(this.#uuid);
    await this.#follow(instance, signal);
    this.#ends = 0;
    this.#retryMs = null;
    this.#end = null;
    return this.#settle("down");
  }

  /** Keeps the instance stopped while a holder reads or writes its disks. */
  async #standStill(instance: Instance): Promise<Outcome> {
    const driver = this.#driverOf(instance);
    const isEnding = this.#endsSinceMs !== null || (await driver.see(this.#uuid)).state === "up";
    if (!(await this.#hasEnded(instance, driver))) return STOPPING;
    await this.primary.letGo();
    // An instance stopped for the hold restarts afterwards. One that had exited on its own stays down.
    if (isEnding) await driver.forget(this.#uuid);
    return { state: "down", settled: true, waitMs: IDLE_MS };
  }

  /** Stops and releases an instance no longer assigned to this host. Its next host waits for the release. */
  async #leave(instance: Instance): Promise<Outcome> {
    const { registry, self, storage } = this.#deps;
    const driver = this.#driverOf(instance);
    // A stale registry may not show yet that the instance moved here, and the local disks would be the only copy.
    if (instance.host !== null && hasOwnDisks(instance)) {
      await registry.readBarrier({ timeoutMs: BARRIER_MS });
      if (this.#instance !== instance) return AGAIN;
    }
    if (!(await this.#hasEnded(instance, driver))) return STOPPING;
    await driver.forget(this.#uuid);
    this.#deps.leases.drop(this.#uuid);
    const { host, former, released, source, term, diskTemplate } = instance;
    await this.primary.letGo();
    if (host === null && former === self && !released) {
      await this.#say({ type: "instance.released", uuid: this.#uuid, term });
      return { state: "stopping", settled: false, waitMs: 0 };
    }
    if (instance.replica?.host === self) return STANDING_BY;
    // The instance's disks, if any, have arrived on its new host.
    if (host !== null && source !== self) {
      if (!DISK_TEMPLATES[diskTemplate].isShared) await storage.remove(this.#uuid, diskTemplate);
      await driver.remove(this.#uuid);
    }
    return GONE;
  }

  async #delete(instance: Instance): Promise<Outcome> {
    const driver = this.#driverOf(instance);
    if (!(await this.#hasEnded(instance, driver))) return STOPPING;
    await this.primary.letGo();
    await driver.remove(this.#uuid);
    this.#deps.leases.drop(this.#uuid);
    if (isReplaced(this.#deps.registry.state, instance)) await this.#deps.storage.retire(instance);
    else await this.#deps.storage.removeRetired(instance);
    await this.#deps.storage.remove(this.#uuid, instance.diskTemplate);
    await this.#say({ type: "instance.deleted", uuid: this.#uuid, term: instance.term });
    return { state: "stopping", settled: false, waitMs: 0 };
  }

  /** Kills an instance that is not in the registry. Its disks are kept, since no deletion was requested. */
  async #abandon(): Promise<Outcome> {
    const { registry, drivers, leases, log } = this.#deps;
    for (const driver of Object.values(drivers)) {
      if ((await driver.see(this.#uuid)).state === "absent") continue;
      await registry.readBarrier({ timeoutMs: BARRIER_MS }).catch((error: unknown) => {
        // A host that has left its cluster has no quorum to check with, and must stop the cluster's instances.
        if (!isKind(error, "not_in_cluster") || registry.state.cluster !== null) throw error;
      });
      if (this.#instance !== undefined) return { state: null, settled: false, waitMs: 0 };
      log.warn({}, "killing an instance that is not in the registry; its disks are kept");
      await driver.kill(this.#uuid);
      await driver.forget(this.#uuid);
    }
    leases.drop(this.#uuid);
    return GONE;
  }

  /** Requests a stop and kills the instance after its grace period. Returns whether it has stopped. */
  async #hasEnded(instance: Instance, driver: Driver): Promise<boolean> {
    const { clock } = this.#deps;
    const { graceS } = instance;
    if ((await driver.see(this.#uuid)).state === "up") {
      const nowMs = clock.monotonicMs();
      if (this.#endsSinceMs === null) {
        this.#endsSinceMs = nowMs;
        if (graceS > 0) await driver.ask(this.#uuid);
      }
      if (nowMs - this.#endsSinceMs < graceS * 1000) return false;
    }
    // Also kills any leftover processes.
    await driver.kill(this.#uuid);
    await this.#guard(instance);
    this.#endsSinceMs = null;
    return true;
  }

  #endOf({ why, code, at = this.#deps.clock.now(), said = "" }: Ended): InstanceEnd {
    return { why, at, said: lastWords(said), ...(code === undefined ? {} : { code }) };
  }

  #settle(state: "down" | "ended"): Outcome {
    this.#deps.leases.drop(this.#uuid);
    return { state, settled: true, waitMs: IDLE_MS };
  }

  /** Submits a command and ignores a refusal: the instance has changed, and the next iteration handles that. */
  async #say(command: Command): Promise<void> {
    await this.#deps.registry.submit(command, { by: "agent", timeoutMs: BARRIER_MS });
  }

  #driverOf({ kind }: Instance): Driver {
    return this.#deps.drivers[kind];
  }
}
