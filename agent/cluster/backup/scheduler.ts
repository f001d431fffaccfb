import { dirname } from "node:path";

import { startTimer } from "#agent/lib/timeouts.ts";
import type { BackupFile, Backups } from "#agent/ports/registry-backup.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { BackupHeader } from "#shared/contract/registry-backup-format.ts";

const POLL_INTERVAL_MS = 10_000;
/** Delay before the first registry backup, because a member that has just started is busy. */
const INITIAL_DELAY_MS = 20_000;
/** Maximum random delay of a backup, so that the cluster's agents do not all write at once. */
const JITTER_MS_MAX = 300_000;
const RETRY_DELAY_MS = 600_000;
const HANG_THRESHOLD_MS = 300_000;

interface Deps {
  readonly backups: Pick<Backups, "save"> & {
    newest(clusterId: string | null): Promise<BackupFile | null>;
    /** Records that the newest backup exists and is still current. */
    confirm(): void;
  };
  readonly registry: Pick<Registry, "state" | "status">;
  /** Returns the cluster identity, or null if this host is not a cluster member. */
  readonly identity: () => ClusterIdentity | null;
  readonly clock: Clock;
  /** Returns a random number in [0, 1). */
  readonly random: () => number;
  readonly log: Log;
}

/** The cluster being backed up, and the monotonic time at which the next backup is due. */
interface Schedule extends Pick<ClusterIdentity, "clusterId" | "incarnation"> {
  readonly dueMs: number;
  readonly last: BackupHeader | null;
}

/**
 * Periodically backs up the local registry on every member, in case all stores are lost. Skips the backup if nothing
 * has changed, or if the registry is quarantined or halted.
 */
export class BackupScheduler implements Disposable {
  readonly #deps: Deps;
  #intervalMs: number;
  #schedule: Schedule | null = null;
  #checkedLeftovers = false;
  #busy = false;
  #timer: Disposable | null = null;

  /** An `intervalMs` of 0 disables scheduled backups. */
  constructor(deps: Deps, options: { readonly intervalMs: number }) {
    this.#deps = deps;
    this.#intervalMs = options.intervalMs;
  }

  start(): void {
    if (this.#intervalMs > 0) this.#timer = this.#deps.clock.every(POLL_INTERVAL_MS, () => void this.#poll());
  }

  setInterval(intervalMs: number): void {
    this.#timer?.[Symbol.dispose]();
    [this.#intervalMs, this.#schedule] = [intervalMs, null];
    this.start();
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  /** Runs a backup if one is due. Never rejects. A backup that hangs on its disk blocks later ones. */
  async #poll(): Promise<void> {
    if (this.#busy) return;
    this.#busy = true;
    try {
      await this.#backUpIfDue();
    } catch (error) {
      this.#deps.log.warn({ err: error }, "registry backup failed");
      this.#scheduleNext(RETRY_DELAY_MS);
    } finally {
      this.#busy = false;
    }
  }

  async #backUpIfDue(): Promise<void> {
    const { clock, registry, backups, log } = this.#deps;
    const identity = this.#deps.identity();
    if (identity === null || registry.state.cluster === null) {
      this.#schedule = null;
      await this.#warnOfLeftovers();
      return;
    }
    this.#checkedLeftovers = false;
    const schedule = this.#schedule;
    if (schedule?.clusterId !== identity.clusterId || schedule.incarnation !== identity.incarnation) {
      await this.#initSchedule(identity);
      return;
    }
    const { dueMs, last } = schedule;
    if (clock.monotonicMs() < dueMs) return;
    const { halted, quarantined } = registry.status();
    if (halted !== null || quarantined) return;
    if (last !== null && last.index === registry.state.index && (await this.#stillExists(last))) {
      backups.confirm();
      this.#scheduleNext(this.#intervalMs);
      return;
    }
    const { path, head } = await this.#logIfHung(backups.save(registry.state, identity));
    log.info({ path, index: head.index, bytes: head.bytes }, "created a registry backup");
    this.#schedule = { ...schedule, last: head };
    this.#scheduleNext(this.#intervalMs);
  }

  /** Checks that the last backup still exists; the file or its disk may have been removed. */
  async #stillExists({ cluster_id, sha256 }: BackupHeader): Promise<boolean> {
    const newest = await this.#logIfHung(this.#deps.backups.newest(cluster_id));
    return newest?.head.sha256 === sha256;
  }

  /** Warns once about backups of a former cluster. They are not deleted, as they may be its only remaining data. */
  async #warnOfLeftovers(): Promise<void> {
    if (this.#checkedLeftovers) return;
    this.#checkedLeftovers = true;
    const left = await this.#logIfHung(this.#deps.backups.newest(null));
    if (left === null) return;
    this.#deps.log.warn(
      { folder: dirname(left.path) },
      "this host is not in a cluster but holds backups of a former one, including its secrets; delete those no longer needed",
    );
  }

  /** Starts the backup schedule of a newly seen cluster or incarnation, counting from its newest backup. */
  async #initSchedule({ clusterId, incarnation }: ClusterIdentity): Promise<void> {
    const newest = (await this.#logIfHung(this.#deps.backups.newest(clusterId)))?.head ?? null;
    const last = newest?.incarnation === incarnation ? newest : null;
    this.#schedule = { clusterId, incarnation, dueMs: 0, last };
    const age = last === null ? this.#intervalMs : this.#deps.clock.now() - last.taken_at_ms;
    // Ignore a backup timestamp that is in the future.
    this.#scheduleNext(age < 0 ? INITIAL_DELAY_MS : Math.max(INITIAL_DELAY_MS, this.#intervalMs - age));
  }

  async #logIfHung<T>(work: Promise<T>): Promise<T> {
    const { clock, log } = this.#deps;
    using _timer = startTimer(clock, HANG_THRESHOLD_MS, () =>
      log.error({ waited_ms: HANG_THRESHOLD_MS }, "backups are hung; the persistent storage is unresponsive"),
    );
    return await work;
  }

  #scheduleNext(afterMs: number): void {
    if (this.#schedule === null) return;
    const { clock, random } = this.#deps;
    const jitterMs = random() * Math.min(JITTER_MS_MAX, afterMs / 2);
    this.#schedule = { ...this.#schedule, dueMs: clock.monotonicMs() + afterMs + jitterMs };
  }
}
