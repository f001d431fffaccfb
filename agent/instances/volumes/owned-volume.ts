import { HostDelay } from "#agent/lib/host-delay.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { StartFailure, type Fault } from "./copy-interface.ts";
import { commit, Mirror, seenOf, type MirrorDeps } from "./mirror.ts";
import { Resyncs } from "./resyncs.ts";

const WAIT_MS = { mirrored: 250, busy: 500, idle: 5000 };
/** How long a volume stays served without a user, so that a restart or a release finds it ready. */
const LINGER_MS = 30_000;
/** A volume with less data than this gets its replica before its users start, if that takes no longer than this. */
const EARLY_REPLICA = { mib: 256, ms: 10_000 };
/** After this many failed starts in a row, the volume is served without the programs that replicate. */
const STARTS_MAX = 5;

export interface OwnerDeps extends MirrorDeps {
  readonly clock: Clock;
  readonly wake: () => void;
  /** Whether this host has the programs that replicate. */
  readonly canReplicate: () => boolean;
  readonly isUp: (peer: MemberId) => boolean;
  /** Returns the host that should keep the volume's replica, or null if none can. */
  readonly replicaHostOf: (volume: Volume) => MemberId | null;
  /** Whether a user runs. It waits for one that is being started. */
  readonly hasRunningUser: (volume: Volume) => Promise<boolean>;
  readonly killUsers: (volume: Volume) => Promise<void>;
}

/** What others need of a volume besides serving it. */
export interface Constraints {
  /** Its files are being replaced or deleted, so it must leave them alone. */
  readonly isSuspended: boolean;
  /** It is being handed over, so it must serve no new user. */
  readonly isLeaving: boolean;
}

/** Decides, on a volume's owner, when it is served and how. Its calls must not overlap. */
export class OwnedVolume {
  readonly resyncs: Resyncs;
  readonly #deps: OwnerDeps;
  readonly #mirror: Mirror;
  #usedMs = -Infinity;
  /** Since when a user has been waiting for it to be served. */
  #awaitedMs: number | null = null;
  #failedStarts = 0;
  /** An own volume's user may have been started with the plain file, before the volume had a record. */
  #isPlainInUse: boolean | null = null;
  /** Set while this host's copy fails requests, or is lost. */
  hasOwnFault = false;
  /** Set while it is being stopped, so that no user starts. */
  isStopping = false;
  /** Set while its file system grows, which must not be cut short. */
  isGrowing = false;
  /** Why it is served without the programs that replicate, although this host has them. */
  whyPlain: string | undefined;

  constructor(deps: OwnerDeps) {
    this.#deps = deps;
    this.#mirror = new Mirror(deps);
    this.resyncs = new Resyncs({ ...deps, mirror: this.#mirror });
  }

  get mode(): "idle" | "plain" | "alone" | "mirrored" {
    const { mode = "replica" } = this.#deps.path.setup ?? {};
    return mode === "replica" ? (this.#isPlainInUse === true ? "plain" : "idle") : mode;
  }

  /** Asks for the volume to be served. */
  request(): void {
    this.#usedMs = this.#deps.clock.monotonicMs();
    if (this.#deps.path.setup === null) this.#awaitedMs ??= this.#usedMs;
  }

  /** Whether it is served with or without replication for a reason that has ceased, and no user prevents a change. */
  isOutdated(volume: Volume): boolean {
    const { path } = this.#deps;
    if (path.setup === null || this.whyPlain !== undefined || this.isGrowing) return false;
    return (path.setup.mode === "plain") === this.#isToReplicate(volume) && !path.isMounted();
  }

  /** Takes the next step, and returns the time until the one after it. */
  async step(volume: Volume, constraints: Constraints, signal: AbortSignal): Promise<number> {
    const { path, clock } = this.#deps;
    // An own volume's record that is not made yet has replaced the one under which the file is served.
    if (path.setup !== null && (path.setup.mode === "replica" || !volume.made || !path.isAlive()))
      await this.abort(volume);
    if (path.isMounted()) this.#usedMs = clock.monotonicMs();
    const isNeeded =
      !constraints.isSuspended && !constraints.isLeaving && clock.monotonicMs() - this.#usedMs < LINGER_MS;
    if (!isNeeded) this.#awaitedMs = null;
    if (path.setup === null) return this.#stepStopped(volume, { ...constraints, isNeeded }, signal);
    // A resync that is under way is not begun again.
    const isResyncing = this.resyncs.volume !== null && !constraints.isSuspended;
    const isInUse = isNeeded || isResyncing || this.isGrowing || path.isMounted();
    if (isInUse && !this.isOutdated(volume)) return this.#stepServed(volume);
    this.isStopping = true;
    try {
      await this.resyncs.cancel();
      await this.#mirror.stop(this.#deps.registry.state.volumes.get(volume.id) ?? volume, signal);
    } finally {
      this.isStopping = false;
    }
    return 0;
  }

  /** Stops serving at once, and kills the users, whose writes cannot complete. */
  async abort(volume: Volume | undefined): Promise<void> {
    const { path, killUsers } = this.#deps;
    const hadUsers = path.setup !== null && path.setup.mode !== "replica";
    await this.resyncs.cancel();
    if (path.setup !== null) await path.stop();
    if (hadUsers && volume !== undefined) await killUsers(volume);
  }

  async #stepServed(volume: Volume): Promise<number> {
    const { path } = this.#deps;
    const { setup } = path;
    const fault: Fault | null = setup?.mode === "mirrored" ? await path.fault() : null;
    this.hasOwnFault = fault === "own";
    if (setup === null || setup.mode === "plain") return WAIT_MS.busy;
    // A resync may have changed the record and the setup meanwhile.
    if (path.setup !== setup || this.#deps.registry.state.volumes.get(volume.id) !== volume) return 0;
    // The replica may be the only good copy.
    if (fault === "own" && this.#mirror.isInSync(volume)) return WAIT_MS.mirrored;
    const resyncing = this.resyncs.volume;
    const isMirroring =
      this.#mirror.isInSync(volume) || (this.#mirror.isAttached(volume) && resyncing !== null);
    const isSound = setup.mode === "mirrored" ? isMirroring : !this.#mirror.isHalfDetached;
    if (fault === "replica" || setup.size !== volume.size || !isSound) {
      await this.#detach(volume, fault);
      return 0;
    }
    if (resyncing !== null && !isSameCopy(resyncing, volume)) await this.resyncs.cancel();
    if (await this.#placeReplica(volume)) return 0;
    if (setup.mode === "alone") await this.#resyncIfBehind(volume);
    return setup.mode === "mirrored" || resyncing !== null ? WAIT_MS.mirrored : WAIT_MS.busy;
  }

  async #detach(seen: Volume, fault: Fault | null): Promise<void> {
    const { registry, log } = this.#deps;
    await this.resyncs.cancel();
    const volume = registry.state.volumes.get(seen.id);
    if (volume?.term !== seen.term) return;
    await this.#mirror.detach(volume);
    if (fault !== "replica" || seen.replica === undefined) return;
    this.resyncs.noteLoss(seen.replica.host);
    log.warn({}, "a volume lost its replica and continues with one copy");
  }

  async #stepStopped(
    volume: Volume,
    constraints: Constraints & { readonly isNeeded: boolean },
    signal: AbortSignal,
  ): Promise<number> {
    const { registry, file, hasRunningUser } = this.#deps;
    const resyncing = this.resyncs.volume;
    if (constraints.isSuspended || (resyncing !== null && !isSameCopy(resyncing, volume)))
      await this.resyncs.cancel();
    this.hasOwnFault &&= !constraints.isSuspended;
    if (constraints.isSuspended) return WAIT_MS.busy;
    if (this.#isPlainInUse !== false)
      this.#isPlainInUse = volume.of !== undefined && (await hasRunningUser(volume));
    const { state, usedMib } = await file.inspect(volume);
    if (!volume.made) {
      // An instance creates the file of its own volume.
      if (volume.of !== undefined && state === "lost") return WAIT_MS.busy;
      if (!this.#isPlainInUse) await file.prepare(volume);
      await commit(registry, { type: "volume.made", id: volume.id, host: volume.host });
      return 0;
    }
    if (this.#isPlainInUse) return WAIT_MS.idle;
    // A restore may give an instance a blank volume, and then rebuilds its replica.
    const isEmptied =
      state === "blank" && volume.of !== undefined && (volume.replica?.state ?? "behind") === "behind";
    this.hasOwnFault = state !== "whole" && !isEmptied;
    if (this.hasOwnFault) throw new Error("its file on this host is lost or damaged");
    if (await this.#placeReplica(volume)) return 0;
    if (constraints.isNeeded && !this.#awaitsReplica(volume, usedMib)) {
      await this.#serve(volume, signal);
      return 0;
    }
    await this.#resyncIfBehind(volume);
    return volume.replica?.state === "behind" || constraints.isLeaving ? WAIT_MS.busy : WAIT_MS.idle;
  }

  /** A new volume's first write should reach both copies. */
  #awaitsReplica({ replica }: Volume, usedMib: number): boolean {
    const { clock, isUp } = this.#deps;
    if (replica?.state !== "behind" || !isUp(replica.host) || usedMib > EARLY_REPLICA.mib) return false;
    if (this.resyncs.lastErrorWith(replica.host) !== undefined) return false;
    this.#awaitedMs ??= clock.monotonicMs();
    return replica.madeAt !== undefined && clock.monotonicMs() - this.#awaitedMs < EARLY_REPLICA.ms;
  }

  #isToReplicate({ replicas }: Volume): boolean {
    return replicas > 1 && this.#deps.canReplicate();
  }

  async #serve(seen: Volume, signal: AbortSignal): Promise<void> {
    const { registry, isUp } = this.#deps;
    await this.resyncs.cancel();
    const volume = registry.state.volumes.get(seen.id);
    if (volume?.term !== seen.term) return;
    const { size, replica } = volume;
    const isPlain = !this.#isToReplicate(volume) || this.#failedStarts >= STARTS_MAX;
    const isEqual = replica?.state === "equal";
    try {
      if (isPlain) await this.#mirror.startAlone(volume, { mode: "plain", size });
      else if (isEqual && isUp(replica.host)) await this.#mirror.resume(volume, signal);
      else await this.#mirror.startAlone(volume, { mode: "alone", size, tracksChanges: isEqual });
      if (this.#failedStarts < STARTS_MAX) this.whyPlain = undefined;
      [this.#failedStarts, this.#awaitedMs] = [0, null];
    } catch (error) {
      if (!(error instanceof StartFailure)) throw error;
      // If the plain file cannot be served either, the programs that replicate were not the cause.
      this.#failedStarts = isPlain ? 0 : this.#failedStarts + 1;
      if (isPlain) throw error;
      this.whyPlain = `it cannot be replicated: ${error.message}`;
      throw new HostDelay(this.whyPlain, { cause: error });
    }
  }

  /** Returns whether it has given the volume a replica on another host. */
  async #placeReplica(volume: Volume): Promise<boolean> {
    const { registry, replicaHostOf } = this.#deps;
    const to = volume.replicas > 1 || volume.next !== null ? replicaHostOf(volume) : null;
    if (to === null || to === volume.replica?.host) return false;
    await this.resyncs.cancel();
    await commit(registry, { type: "volume.mirror", ...seenOf(volume), to });
    return true;
  }

  async #resyncIfBehind(volume: Volume): Promise<void> {
    const { registry, isUp } = this.#deps;
    // A resync may have ended during this step.
    if (registry.state.volumes.get(volume.id) !== volume) return;
    if (volume.replica?.state === "behind" && isUp(volume.replica.host))
      await this.resyncs.startIfDue(volume);
  }
}

const isSameCopy = (a: Volume, b: Volume): boolean =>
  a.replica?.epoch === b.replica?.epoch && a.size === b.size;
