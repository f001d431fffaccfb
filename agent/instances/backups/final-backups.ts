import PQueue from "p-queue";

import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { takesFinalBackup } from "#shared/instances/disk-removal.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { INSTANCE_WHY_CHARS_MAX } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { unlessChanged } from "./backup-files.ts";

/** Other backups have a queue of their own, because they may wait for the reconciler that waits for a final one. */
const CONCURRENT_BACKUPS_MAX = 2;
/** A failed backup is repeated after this time, or as soon as the instance's record changes. */
const RETRY_MS = 60_000;
const QUORUM_TIMEOUT_MS = 2500;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch" | "readBarrier">;
  readonly clock: Clock;
  readonly storage: Pick<InstanceStorage, "beforeRemoval" | "markBackedUp">;
  /** Backs up `former`, which describes the disks that the host has for the instance `record`. */
  readonly backUp: (former: Instance, record: Instance, signal: AbortSignal) => Promise<unknown>;
}

interface Failure {
  readonly record: Instance;
  readonly reason: string;
  readonly retryMs: number;
}

/** Backs up an instance before its host removes any of its disks. Only the instance's reconciler calls it. */
export class FinalBackups {
  readonly #deps: Deps;
  readonly #queue = new PQueue({ concurrency: CONCURRENT_BACKUPS_MAX });
  readonly #failures = new Map<string, Failure>();
  /** The records of running VMs that need no backup, or have it. A guest may keep a disk and write on, until its stop. */
  readonly #clearedWhileRunning = new WeakSet<Instance>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns why an instance's final backup has failed, while its disks wait for one. */
  errorOf(uuid: string): string | undefined {
    const failure = this.#failures.get(uuid);
    const isCurrent = failure?.record === this.#deps.registry.state.instances.get(uuid);
    return isCurrent ? failure?.reason.slice(0, INSTANCE_WHY_CHARS_MAX).toWellFormed() : undefined;
  }

  /**
   * Resolves with true once the disks may be made to match `record`, and with false if the record is outdated. Rejects
   * if the backup fails.
   */
  async take(record: Instance, state: "stopped" | "running", signal: AbortSignal): Promise<boolean> {
    if (state === "stopped") return this.#take(record, false, signal);
    const isCleared = this.#clearedWhileRunning.has(record) || (await this.#take(record, true, signal));
    if (isCleared) this.#clearedWhileRunning.add(record);
    return isCleared;
  }

  async #take(record: Instance, isRunning: boolean, signal: AbortSignal): Promise<boolean> {
    const { registry, storage, clock, backUp } = this.#deps;
    const { uuid } = record;
    const former = await storage.beforeRemoval(record, { isRunning });
    if (former === null || !takesFinalBackup(registry.state, former)) return true;
    for (const [other, one] of this.#failures)
      if (registry.state.instances.get(other) !== one.record) this.#failures.delete(other);
    const failure = this.#failures.get(uuid);
    if (failure !== undefined && clock.monotonicMs() < failure.retryMs) throw refusalOf(failure);
    // A stale registry may lack a new disk.
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    if (registry.state.instances.get(uuid) !== record) return false;
    const subject: Instance = isRunning ? former : { ...former, wanted: "down" };
    try {
      await unlessChanged(registry, record, signal, (guarded) =>
        this.#queue.add(() => backUp(subject, record, guarded)),
      );
    } catch (error) {
      signal.throwIfAborted();
      if (error instanceof SnapshotInterrupted && registry.state.instances.get(uuid) !== record) return false;
      const failed = { record, reason: errorMessage(error), retryMs: clock.monotonicMs() + RETRY_MS };
      this.#failures.set(uuid, failed);
      throw refusalOf(failed);
    }
    this.#failures.delete(uuid);
    if (!isRunning) await storage.markBackedUp(record);
    return true;
  }
}

function refusalOf({ record: { name, deleting }, reason }: Failure): Error {
  const remedy = deleting
    ? `\`muster instances delete ${name} --force --no-backup\``
    : "`backup_interval_h: 0`";
  return new Error(`its disks stay until their final backup succeeds, or ${remedy} skips it: ${reason}`);
}
