import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { REPLACE_REPLICA_MS } from "#shared/instances/volumes/replica-host.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { hasOneOffStarted } from "#shared/registry/queries/instance-owners.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import {
  isInSyncOn,
  labelOf,
  volumeSetOf,
  volumeSetsOf,
  volumesOn,
  type VolumeSet,
} from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { commit } from "./mirror.ts";
import type { VolumeReconciler } from "./volume-reconciler.ts";

const POLL_MS = 25;
const RETRY_MS = 1000;
/** Bounds the failures that are kept for the jobs that have asked for the moves. */
const FAILURES_MAX = 256;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly reconcilerOf: (id: string) => Pick<VolumeReconciler, "owned" | "wake" | "runExclusive">;
  readonly holdUsers: (volumes: readonly Volume[], signal: AbortSignal) => Promise<Disposable>;
  /** Returns how long a host has been down, or null if it is up. */
  readonly downMs: (peer: MemberId) => number | null;
}

/** The set has another owner or target by now. */
class Superseded extends Error {}

/** Hands this host's sets of volumes over to the hosts to which they are to move. */
export class Handovers {
  readonly #deps: Deps;
  /** The volumes in a handover, and those of them that must serve no new user. */
  readonly #busy = new Set<string>();
  readonly #leaving = new Set<string>();
  readonly #failures = new Map<string, string>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  isLeaving(id: string): boolean {
    return this.#leaving.has(id);
  }

  /** Returns why a volume's last move was given up. */
  failureOf(id: string): string | undefined {
    return this.#failures.get(id);
  }

  /** Starts the handovers that are due. */
  update(signal: AbortSignal): void {
    const { registry, self } = this.#deps;
    const due = volumesOn(registry.state, self).owned.filter(({ next }) => next !== null);
    for (const set of volumeSetsOf(registry.state, due)) {
      const moving = set.volumes.find(({ next }) => next !== null);
      if (moving?.next && !set.volumes.some(({ id }) => this.#busy.has(id)))
        void this.#run(set, this.#move.bind(this, moving, moving.next, signal), signal);
    }
  }

  async #run({ volumes }: VolumeSet, work: () => Promise<void>, signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps;
    for (const { id } of volumes) this.#busy.add(id);
    try {
      await work();
    } catch (error) {
      if (error instanceof Superseded || signal.aborted) return;
      log.warn({ err: error }, "failed to hand over a volume");
      await clock.sleep(RETRY_MS, signal).catch(() => undefined);
    } finally {
      for (const { id } of volumes) this.#busy.delete(id);
    }
  }

  /** Cancels the move if it fails. */
  async #move(volume: Volume, to: MemberId, signal: AbortSignal): Promise<void> {
    const { registry, reconcilerOf } = this.#deps;
    const [{ id, term }, { volumes }] = [volume, volumeSetOf(registry.state, volume)];
    for (const one of volumes) {
      this.#failures.delete(one.id);
      reconcilerOf(one.id).owned.resyncs.forget(to);
    }
    try {
      // A volume that was added to the set meanwhile moves too.
      if (volumes.some(({ next }) => next !== to))
        await commit(registry, { type: "volume.move", id, term, to });
      await this.#handOver(volume, to, signal);
    } catch (error) {
      if (error instanceof Superseded || signal.aborted) throw error;
      if (this.#failures.size >= FAILURES_MAX) this.#failures.clear();
      for (const one of volumes) this.#failures.set(one.id, errorMessage(error));
      if (registry.state.volumes.get(id)?.next === to)
        await commit(registry, { type: "volume.move", id, term, to: null });
      throw error;
    }
  }

  async #handOver(volume: Volume, to: MemberId, signal: AbortSignal): Promise<void> {
    const { registry, reconcilerOf, holdUsers } = this.#deps;
    const isSynced = (one: Volume): boolean => one.made && isInSyncOn(one, to);
    // The users run for as long as the copies can be made beside them. A move would end a run.
    const { volumes } = await this.#until(
      volume,
      to,
      signal,
      (set) =>
        set.volumes.every((one) => isSynced(one) || reconcilerOf(one.id).owned.mode === "plain") &&
        !set.users.some((one) => hasOneOffStarted(one) && !one.deleting),
    );
    using held = new DisposableStack();
    for (const { id } of volumes) this.#leaving.add(held.adopt(id, () => void this.#leaving.delete(id)));
    held.use(await holdUsers(volumes, signal));
    await this.#until(volume, to, signal, (set) => {
      if (set.volumes.some((one) => !this.#leaving.has(one.id))) throw new Superseded();
      const served = set.volumes
        .map(({ id }) => reconcilerOf(id))
        .filter(({ owned }) => owned.mode !== "idle");
      for (const reconciler of served) reconciler.wake();
      return served.length === 0 && set.volumes.every(isSynced);
    });
    // The step that has stopped a volume also records that its copies are equal.
    for (const one of volumes) await reconcilerOf(one.id).runExclusive(() => Promise.resolve());
    await commit(registry, { type: "volume.switch", id: volume.id, term: volume.term, to });
  }

  /** Waits until a moving set is ready. Rejects if its target is lost, or cannot be brought up to date. */
  async #until(
    { id, term }: Volume,
    to: MemberId,
    signal: AbortSignal,
    isReady: (set: VolumeSet) => boolean,
  ): Promise<VolumeSet> {
    const { registry, clock, reconcilerOf, downMs } = this.#deps;
    for (;;) {
      const volume = registry.state.volumes.get(id);
      if (volume?.term !== term || volume.next !== to) throw new Superseded();
      const set = volumeSetOf(registry.state, volume);
      if (set.volumes.some(({ next }) => next !== to)) throw new Superseded();
      const silentMs = downMs(to);
      if (silentMs === null && isReady(set)) return set;
      if ((silentMs ?? 0) >= REPLACE_REPLICA_MS)
        throw new Error(`${nameOf(registry.state, to)} is not responding`);
      for (const one of set.volumes) {
        const { resyncs, hasOwnFault } = reconcilerOf(one.id).owned;
        if (hasOwnFault) throw new Error(`the copy of ${labelOf(registry.state, one)} on its host fails`);
        if (resyncs.failingHosts.includes(to)) throw new Error(resyncs.lastErrorWith(to));
      }
      await clock.sleep(POLL_MS, signal);
    }
  }
}
