import PQueue from "p-queue";

import { Loop } from "#agent/lib/clock/loop.ts";
import { isHostDelay } from "#agent/lib/host-delay.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Replica } from "#shared/registry/records/replica.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { Setup } from "./copy-interface.ts";
import { commit, seenOf } from "./mirror.ts";
import { OwnedVolume, type Constraints, type OwnerDeps } from "./owned-volume.ts";
import type { OwnerFault } from "#shared/model/volume-reports.ts";

const QUORUM_TIMEOUT_MS = 2500;
const WAIT_MS = { mounted: 250, standby: 5000, unused: 600_000 };
const BACKOFF_MS = { first: 250, delayed: 1000, most: 5000 };

export interface ReconcilerDeps extends Omit<OwnerDeps, "wake"> {
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly self: MemberId;
  readonly constraintsOf: (volume: Volume) => Constraints;
  /** Removes this host's files of the volume. Returns false if it must keep them. */
  readonly removeCopy: () => Promise<boolean>;
  /** Called after each step. `isGone` says that nothing of the volume remains on this host. */
  readonly onStep: (outcome: { readonly isGone: boolean }) => void;
}

/** Keeps this host's copy of one volume in the role that the registry gives it: owner, replica, or neither. */
export class VolumeReconciler implements AsyncDisposable {
  readonly owned: OwnedVolume;
  readonly #deps: ReconcilerDeps;
  readonly #id: string;
  readonly #loop: Loop;
  readonly #queue = new PQueue({ concurrency: 1 });
  #adopted: Promise<void> | null = null;
  /** Whether the local registry is known to be no older than what an earlier agent has done. */
  #isCurrent = false;
  #failedSteps = 0;
  /** Why the last step failed. */
  failure: { readonly why: string; readonly isDelay: boolean } | null = null;

  constructor(deps: ReconcilerDeps, id: string) {
    this.#deps = deps;
    this.#id = id;
    this.owned = new OwnedVolume({ ...deps, wake: () => this.wake() });
    this.#loop = new Loop(deps, (signal) => this.#reconcile(signal), {
      onError: (err) => deps.log.error({ err }, "failed to reconcile a volume"),
    });
  }

  /** What keeps an owner from serving the volume. */
  get fault(): OwnerFault | undefined {
    if (this.owned.hasOwnFault) return "copy";
    return this.failure === null ? undefined : "control";
  }

  start(): void {
    this.#loop.start();
  }

  wake(): void {
    this.#loop.wake();
  }

  /** Runs `work` between two steps, and then takes the next. */
  runExclusive<T>(work: () => Promise<T>): Promise<T> {
    return this.#enqueue(work).finally(() => this.wake());
  }

  /** Ends all writes to this host's replica, and then accepts the owner's in `setup`, if any. Call in `runExclusive`. */
  async reopenReplica(volume: Volume, prepare: () => Promise<Setup | null>): Promise<void> {
    await this.owned.abort(volume);
    const setup = await prepare();
    if (setup !== null) await this.#deps.path.start(volume, setup);
  }

  /** Leaves the volume served. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loop[Symbol.asyncDispose]();
    await this.owned.resyncs.cancel();
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    return this.#queue.add(async () => {
      await (this.#adopted ??= this.#deps.path.adopt());
      return work();
    });
  }

  async #reconcile(signal: AbortSignal): Promise<number> {
    const { clock, log, onStep } = this.#deps;
    try {
      const waitMs = await this.#enqueue(() => this.#step(signal));
      [this.failure, this.#failedSteps] = [null, 0];
      onStep({ isGone: waitMs === null && this.#queue.size + this.#queue.pending === 0 });
      return waitMs ?? WAIT_MS.standby;
    } catch (error) {
      signal.throwIfAborted();
      // The registry refuses a step's command if the record has changed since the step began.
      const isDelay = isHostDelay(error) || (error instanceof AppError && error.kind === "change_refused");
      const why = errorMessage(error);
      if (why !== this.failure?.why) log.warn({ err: error }, "failed to reconcile a volume; retrying");
      this.failure = { why, isDelay };
      onStep({ isGone: false });
      // A returned delay would not do: a step that commits something and then fails wakes the loop itself.
      const mostMs = isDelay ? BACKOFF_MS.delayed : BACKOFF_MS.most;
      await clock.sleep(backoffMs(this.#failedSteps, BACKOFF_MS.first, mostMs), signal);
      this.#failedSteps += 1;
      return 0;
    }
  }

  /** Returns the time until the next step, or null if there is none. */
  async #step(signal: AbortSignal): Promise<number | null> {
    const { registry, self, constraintsOf } = this.#deps;
    if (!this.#isCurrent && registry.state.cluster !== null)
      await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    this.#isCurrent = registry.state.cluster !== null;
    const volume = registry.state.volumes.get(this.#id);
    if (volume?.host === self) return this.owned.step(volume, constraintsOf(volume), signal);
    this.owned.hasOwnFault = false;
    return volume?.replica?.host === self
      ? this.#stepReplica(volume, volume.replica)
      : this.#stepUnused(volume);
  }

  async #stepReplica(volume: Volume, { epoch, state }: Replica): Promise<number> {
    const { registry, path, file, log } = this.#deps;
    const { setup } = path;
    if (setup?.mode === "replica" && setup.epoch === epoch && state !== "equal" && path.isAlive())
      return WAIT_MS.standby;
    await this.owned.abort(volume);
    // An owner that does not write would not notice this.
    if (state !== "behind" && (await file.inspect(volume)).state === "lost") {
      await commit(registry, { type: "volume.behind", ...seenOf(volume) });
      log.warn({}, "a volume's replica on this host is lost, and will be built again");
    }
    return WAIT_MS.unused;
  }

  async #stepUnused(volume: Volume | undefined): Promise<number | null> {
    const { path, removeCopy } = this.#deps;
    // An instance that no longer has a record for its own volume is being stopped, and nothing can take that over.
    if (volume === undefined && path.isAlive() && path.isMounted()) return WAIT_MS.mounted;
    await this.owned.abort(volume);
    if (volume?.awaitsBackup) return WAIT_MS.unused;
    // An outdated copy is worth keeping until the volume has all the copies that it should.
    if (volume !== undefined && volume.replicas > 1 && (volume.replica?.state ?? "behind") === "behind")
      return WAIT_MS.unused;
    return this.#isCurrent && (await removeCopy()) ? null : WAIT_MS.unused;
  }
}
