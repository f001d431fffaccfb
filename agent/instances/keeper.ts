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

/** Longest that a majority may take to answer. Milliseconds. */
const BARRIER_MS = 2500;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
  readonly drivers: Drivers;
  readonly leases: Pick<InstanceLeases, "take" | "drop" | "has">;
  readonly storage: Pick<Storage, "make" | "change" | "retire" | "removeRetired" | "remove" | "folderOf">;
  /** Sees to its replica, if it has one. */
  readonly primary: Pick<Primary, keyof Primary>;
  readonly transfers: Pick<Transfers, "fetch">;
  /** Left out: this host has none. */
  readonly definitions?: Pick<Definitions, "install">;
  /** Left out: any number start at once. */
  readonly startSlots?: StartSlots;
  /** Its report is another one. */
  readonly onChange: () => void;
  /** Nothing of it is here any more. */
  readonly onGone: () => void;
}

/** Who starts one is told when it ends within so long. Milliseconds. */
const FIRST_MOMENTS_MS = 500;
const FIRST_CHECK_MS = 50;

/** This host knew less than the cluster: the round begins anew. */
class Outdated extends Error {}

/** Makes one instance on this host be as the registry wants it, round by round. Whatever a round finds half done, the next one goes on from there. */
export class InstanceKeeper implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #uuid: string;
  readonly #rounds: Rounds;
  readonly #waiting = new Set<(outcome: Outcome) => void>();
  #report: InstanceReport | null = null;
  /** Since when it has been ending; null: it was not asked to. Monotonic. */
  #endsSinceMs: number | null = null;
  /** Ends in a row that nobody wanted, when it was started last, and when it may be started again. */
  #ends = 0;
  #startedMs = 0;
  #times: StartTimes | null = null;
  #retryMs: number | null = null;
  /** How it has ended last when nobody had asked it to. */
  #end: InstanceEnd | null = null;
  /** An image may take hours to come. */
  #installing: AbortController | null = null;
  /** What was begun last of rounds, and of what is done between them. */
  #turn: Promise<unknown> = Promise.resolve();
  /** Those for whom it stands still. */
  readonly #holders = new Set<object>();

  constructor(deps: Deps, uuid: string) {
    this.#deps = { ...deps, log: deps.log.child({ instance: uuid }) };
    this.#uuid = uuid;
    this.#rounds = new Rounds(deps, (signal) => this.#inTurn(() => this.#round(signal)));
  }

  /** Of its last start here; another one for each. */
  get startTimes(): StartTimes | null {
    return this.#times;
  }

  get primary(): Deps["primary"] {
    return this.#deps.primary;
  }

  /** Null while there is nothing to tell. */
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
   * Resolves with its state once it is as the registry wants it now, or was started and has ended by itself. Rejects with the reason when it cannot be, or with
   * the signal's.
   */
  async settled(signal: AbortSignal): Promise<InstanceReport["state"] | null> {
    signal.throwIfAborted();
    const over = Promise.withResolvers<never>();
    const stop = (): void => over.reject(signal.reason as Error);
    signal.addEventListener("abort", stop, { once: true });
    try {
      // A round that is under way may not know yet what the caller knows.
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

  /** Why it runs no more, when it has ended right after its start; null: it goes on. */
  async endedAtOnce(signal: AbortSignal): Promise<string | null> {
    const { clock } = this.#deps;
    const lateMs = this.#startedMs + FIRST_MOMENTS_MS;
    while (this.#report?.state === "up" && clock.monotonicMs() < lateMs)
      await clock.sleep(FIRST_CHECK_MS, signal);
    const { state, end } = this.#report ?? {};
    return end !== undefined && (state === "failed" || state === "ended") ? reasonOf(end) : null;
  }

  /** Ends what runs of it, and leaves its disks alone until that is disposed of, whatever the registry wants. Rejects as `settled` does. */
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

  /** Does something to it between two rounds. The next one sees what has come of that. */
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

  /** How the next round ends. */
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
        this.#deps.log.warn({ err: error }, "an instance is not as it is to be yet");
      const lost = error instanceof DisksLost ? error.disks : [];
      return { state: "failed", why, lost, settled: true, waitMs: RETRY_MS };
    });
    this.#tell(outcome);
    // Who has come meanwhile waits for the next round.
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

  /** Sees to either side of its replica. Null: the round goes on. */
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
    // After a restart this host may know less than it did.
    if (isNeeded || registry.state.index < seen.replicaEpoch) return SERVING;
    await drivers.vm.kill(this.#uuid);
    await drivers.vm.forget(this.#uuid);
    return null;
  }

  /** Nothing keeps it from being ended. One that is to go on is told the reason by `#goOn`. */
  async #guard(instance: Instance): Promise<void> {
    await this.primary.guard(instance).catch(() => undefined);
  }

  /** Sees to the part that this host has in a migration, or had. Null: it has none, and the round goes on. */
  async #migrate(): Promise<Outcome | null> {
    const { registry, self, leases } = this.#deps;
    const known = this.#instance;
    if (known === undefined || !INSTANCE_KINDS[known.kind].isMachine) return null;
    const driver = this.#driverOf(known);
    const seen = await driver.see(this.#uuid);
    const instance = this.#instance ?? known;
    const { migration, host } = instance;
    if (migration !== undefined && host === self) {
      // Before it is started anew: the other host may have all of what has ended here.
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

  /** Its disks are still on the host that it has left. */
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
      await driver.kill(this.#uuid); // What it has left behind.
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
        this.#deps.log.warn({ reason: seen.why }, "an instance has ended and will be started again");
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
    // Whoever was asked to end before has ended: this one was not asked yet.
    this.#endsSinceMs = null;
    log.info({ name, system, ms: times.parts }, "started an instance");
    return DISK_TEMPLATES[diskTemplate].isMirrored ? this.#goOn(now, driver, up) : runs(up);
  }

  async #goOn(instance: Instance, driver: Driver, seen: Up): Promise<Outcome> {
    const { registry, leases, storage, self } = this.#deps;
    this.#endsSinceMs = null;
    // One of a former life of the agent.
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
      // Of one that has just ended the next round tells.
      if (error instanceof Outdated || (await driver.see(this.#uuid)).state !== "up") return AGAIN;
      return { ...going, why: error instanceof Error ? error.message : String(error) };
    }
  }

  /** Makes the disks of one that does not run what they are to be, and then its replica. */
  async #follow(instance: Instance, signal: AbortSignal): Promise<void> {
    await this.#make(instance, signal);
    this.primary.follow(instance);
  }

  async #make(instance: Instance, signal: AbortSignal): Promise<Place> {
    const { storage } = this.#deps;
    const { uuid, diskTemplate } = instance;
    const driver = this.#driverOf(instance);
    const folder = DISK_TEMPLATES[diskTemplate].isMirrored ? storage.folderOf(instance) : null;
    // A replica that has never been whole is of no use.
    if (folder !== null && (await readHistory(folder, uuid))?.unfinished !== undefined)
      await storage.remove(uuid, diskTemplate);
    const install: Install = async (place, exposeDataDisks) => {
      if (driver.install === undefined) return;
      // Why the last attempt has failed stays known.
      if (this.#report?.state !== "failed") this.#tell({ state: "making", settled: false, waitMs: 0 });
      this.#installing = new AbortController();
      const either = AbortSignal.any([signal, this.#installing.signal]);
      await driver.install(instance, place, either);
      await this.#deps.definitions?.install(instance, { ...place, exposeDataDisks }, either);
    };
    return storage.make(instance, install, () => this.#confirm(instance));
  }

  /** After a restart, or when it is cut off, this host may not know of a disk or a card that the instance has got. */
  async #confirm({ host, disks, nics }: Instance): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: BARRIER_MS });
    const now = this.#instance;
    if (!isDeepStrictEqual([now?.host, now?.disks, now?.nics], [host, disks, nics])) throw new Outdated();
  }

  /** It is not to run; but its disks are to be what the registry says. */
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

  /** Somebody reads its disks, or writes them. */
  async #standStill(instance: Instance): Promise<Outcome> {
    const driver = this.#driverOf(instance);
    const isEnding = this.#endsSinceMs !== null || (await driver.see(this.#uuid)).state === "up";
    if (!(await this.#hasEnded(instance, driver))) return STOPPING;
    await this.primary.letGo();
    // It begins anew afterwards; one that had ended by itself stays down.
    if (isEnding) await driver.forget(this.#uuid);
    return { state: "down", settled: true, waitMs: IDLE_MS };
  }

  /** Another host may run it, or will: that one waits for the word of this one. */
  async #leave(instance: Instance): Promise<Outcome> {
    const { registry, self, storage } = this.#deps;
    const driver = this.#driverOf(instance);
    // After a restart this host may not know yet that it has come here: what it has of it would be all there is.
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
    // Its disks have arrived elsewhere, if it has any.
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

  /** The registry does not know it. Its disks stay: nobody has said that they may go. */
  async #abandon(): Promise<Outcome> {
    const { registry, drivers, leases, log } = this.#deps;
    for (const driver of Object.values(drivers)) {
      if ((await driver.see(this.#uuid)).state === "absent") continue;
      await registry.readBarrier({ timeoutMs: BARRIER_MS }).catch((error: unknown) => {
        // A host that has left its cluster has nobody to ask, and runs nothing for it any more.
        if (!isKind(error, "not_in_cluster") || registry.state.cluster !== null) throw error;
      });
      if (this.#instance !== undefined) return { state: null, settled: false, waitMs: 0 };
      log.warn({}, "an instance that the cluster does not know is ended; its disks are kept");
      await driver.kill(this.#uuid);
      await driver.forget(this.#uuid);
    }
    leases.drop(this.#uuid);
    return GONE;
  }

  /** Ends it, if it runs: by force once its time is over. */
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
    // With what it may have left behind.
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

  /** A refusal says that it has changed since: the next round finds out how. */
  async #say(command: Command): Promise<void> {
    await this.#deps.registry.submit(command, { by: "agent", timeoutMs: BARRIER_MS });
  }

  #driverOf({ kind }: Instance): Driver {
    return this.#deps.drivers[kind];
  }
}
