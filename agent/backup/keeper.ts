import { dirname } from "node:path";

import type { BackupFile, Backups } from "#agent/ports/backup.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/store.ts";
import type { BackupHead } from "#shared/contract/backup.ts";

const LOOK_MS = 10_000;
/** Delay before the first backup, because a member that has just started is busy. */
const SETTLE_MS = 20_000;
/** Maximum random delay of a backup, so that the cluster's agents do not all write at once. */
const SPREAD_MS = 300_000;
const AGAIN_MS = 600_000;
/** Time after which a pending storage operation is logged as hung. */
const HANG_MS = 300_000;

interface Deps {
  readonly backups: Pick<Backups, "save"> & {
    newest(clusterId: string | null): Promise<BackupFile | null>;
    /** Records that the newest backup exists and is still current. */
    confirm(): void;
  };
  readonly registry: Pick<Registry, "state" | "status">;
  /** Returns the identity of this host's cluster, or null if the host is not a member. */
  readonly identity: () => ClusterIdentity | null;
  readonly clock: Clock;
  /** Returns a random number in [0, 1). */
  readonly random: () => number;
  readonly log: Log;
}

/** The cluster being backed up, and the monotonic time at which the next backup is due. */
interface Watched extends Pick<ClusterIdentity, "clusterId" | "incarnation"> {
  readonly dueMs: number;
  readonly last: BackupHead | null;
}

/**
 * Periodically backs up the local registry on every member, in case all stores are lost. Skips the backup if nothing
 * has changed, or if the registry is quarantined or halted.
 */
export class BackupKeeper implements Disposable {
  readonly #deps: Deps;
  readonly #intervalMs: number;
  #watched: Watched | null = null;
  #toldOfFormer = false;
  #busy = false;
  #looking: Disposable | null = null;

  /** An `intervalMs` of 0 disables scheduled backups. */
  constructor(deps: Deps, options: { readonly intervalMs: number }) {
    this.#deps = deps;
    this.#intervalMs = options.intervalMs;
  }

  start(): void {
    if (this.#intervalMs > 0) this.#looking = this.#deps.clock.every(LOOK_MS, () => void this.#look());
  }

  [Symbol.dispose](): void {
    this.#looking?.[Symbol.dispose]();
  }

  /** Runs a backup if one is due. Never rejects. A backup that hangs on its disk blocks later ones. */
  async #look(): Promise<void> {
    if (this.#busy) return;
    this.#busy = true;
    try {
      await this.#keep();
    } catch (error) {
      this.#deps.log.warn({ err: error }, "registry backup failed");
      this.#put(AGAIN_MS);
    } finally {
      this.#busy = false;
    }
  }

  async #keep(): Promise<void> {
    const { clock, registry, backups, log } = this.#deps;
    const identity = this.#deps.identity();
    if (identity === null || registry.state.cluster === null) {
      this.#watched = null;
      await this.#tellOfFormer();
      return;
    }
    this.#toldOfFormer = false;
    const watched = this.#watched;
    if (watched?.clusterId !== identity.clusterId || watched.incarnation !== identity.incarnation) {
      await this.#begin(identity);
      return;
    }
    const { dueMs, last } = watched;
    if (clock.monotonicMs() < dueMs) return;
    const { halted, quarantined } = registry.status();
    if (halted !== null || quarantined) return;
    if (last !== null && last.index === registry.state.index && (await this.#isThere(last))) {
      backups.confirm();
      this.#put(this.#intervalMs);
      return;
    }
    const { path, head } = await this.#complaining(backups.save(registry.state, identity));
    log.info({ path, index: head.index, bytes: head.bytes }, "created a registry backup");
    this.#watched = { ...watched, last: head };
    this.#put(this.#intervalMs);
  }

  /** Checks that the last backup still exists; the file or its disk may have been removed. */
  async #isThere({ cluster_id, sha256 }: BackupHead): Promise<boolean> {
    const newest = await this.#complaining(this.#deps.backups.newest(cluster_id));
    return newest?.head.sha256 === sha256;
  }

  /** Warns once about backups of a former cluster. They are not deleted, as they may be its only remaining data. */
  async #tellOfFormer(): Promise<void> {
    if (this.#toldOfFormer) return;
    this.#toldOfFormer = true;
    const left = await this.#complaining(this.#deps.backups.newest(null));
    if (left === null) return;
    const folder = dirname(left.path);
    this.#deps.log.warn(
      { folder },
      "this host is not in a cluster but holds backups of a former one, including its secrets; delete those no longer needed",
    );
  }

  /** Starts the schedule for a newly seen cluster or incarnation, counting from its newest existing backup. */
  async #begin({ clusterId, incarnation }: ClusterIdentity): Promise<void> {
    const newest = (await this.#complaining(this.#deps.backups.newest(clusterId)))?.head ?? null;
    const last = newest?.incarnation === incarnation ? newest : null;
    this.#watched = { clusterId, incarnation, dueMs: 0, last };
    const age = last === null ? this.#intervalMs : this.#deps.clock.now() - last.taken_at_ms;
    // Ignore a backup timestamp that is in the future.
    this.#put(age < 0 ? SETTLE_MS : Math.max(SETTLE_MS, this.#intervalMs - age));
  }

  async #complaining<T>(work: Promise<T>): Promise<T> {
    const { clock, log } = this.#deps;
    const over = new AbortController();
    clock.sleep(HANG_MS, over.signal).then(
      () => log.error({ waited_ms: HANG_MS }, "backups are hung; the persistent storage is unresponsive"),
      () => undefined, // The work finished before the timeout.
    );
    try {
      return await work;
    } finally {
      over.abort();
    }
  }

  #put(afterMs: number): void {
    if (this.#watched === null) return;
    const { clock, random } = this.#deps;
    const spreadMs = random() * Math.min(SPREAD_MS, afterMs / 2);
    this.#watched = { ...this.#watched, dueMs: clock.monotonicMs() + afterMs + spreadMs };
  }
}
