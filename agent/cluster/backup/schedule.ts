import { dirname } from "node:path";

import type { BackupPlan } from "#agent/lib/backup-store/scheduler.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { Log } from "#agent/ports/log.ts";
import type { BackupFile, Backups } from "#agent/ports/registry-backup.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { BackupHeader } from "#shared/contract/registry-backup-format.ts";
import { isRegistryBackupDue, type LastBackup } from "#shared/registry/queries/registry-backups.ts";

export const CHECK_INTERVAL_MS = 10_000;
/** Delay before the first registry backup, because a member that has just started is busy. */
const INITIAL_DELAY_MS = 20_000;
/** The shortest time between a member's backups. */
const GAP_MS = 60_000;
/** Maximum random delay of a backup, so that the cluster's agents do not all write at once. */
const JITTER_MS_MAX = 300_000;
const [REGISTRY, LEFTOVERS] = ["registry", "leftovers"];

export interface RegistrySource {
  readonly registry: Pick<Registry, "state" | "status">;
  /** Returns the cluster identity, or null if this host is not a cluster member. */
  readonly identity: () => ClusterIdentity | null;
}

interface Deps extends RegistrySource {
  readonly backups: Pick<Backups, "save"> & {
    newest(clusterId: string | null): Promise<BackupFile | null>;
    /** Records that the newest backup exists and is still current. */
    confirm(): void;
  };
  readonly clock: Clock;
  /** Returns a random number in [0, 1). */
  readonly random: () => number;
  readonly log: Log;
}

/** Returns the identity of a member whose registry is fit for a backup: neither empty, halted nor quarantined. */
export function healthyIdentity({ registry, identity }: RegistrySource): ClusterIdentity | null {
  const { halted, quarantined } = registry.status();
  return registry.state.cluster === null || halted !== null || quarantined ? null : identity();
}

/** The plan by which every member backs up its registry to its own disk. An `intervalMs` of 0 disables it. */
export function localRegistryBackups(deps: Deps, options: { readonly intervalMs: number }): BackupPlan {
  const { backups, registry, clock, log } = deps;
  const jitter = deps.random();
  /** The incarnation that is being backed up, and the monotonic times of its first backup and its last listing. */
  let known: { of: string; fromMs: number; listedMs: number; last: LastBackup | null } | null = null;
  let hasCheckedLeftovers = false;
  const summaryOf = ({ index, bytes, taken_at_ms: at }: BackupHeader): LastBackup => ({ index, bytes, at });

  /** Warns once about backups of a former cluster. They are not deleted, as they may be its only remaining data. */
  const warnOfLeftovers = async (): Promise<void> => {
    hasCheckedLeftovers = true;
    const left = await backups.newest(null);
    if (left === null) return;
    log.warn(
      { folder: dirname(left.path) },
      "this host is not in a cluster but holds backups of a former one, including its secrets; delete those no longer needed",
    );
  };

  const isDue = async (): Promise<boolean> => {
    const identity = healthyIdentity(deps);
    if (identity === null) return false;
    hasCheckedLeftovers = false;
    const [of, nowMs] = [`${identity.clusterId} ${identity.incarnation}`, clock.monotonicMs()];
    if (known?.of !== of)
      known = { of, fromMs: nowMs + INITIAL_DELAY_MS * (1 + jitter / 2), listedMs: -Infinity, last: null };
    // The last backup or its disk may have been removed.
    if (nowMs - known.listedMs >= options.intervalMs) {
      const { head } = (await backups.newest(identity.clusterId)) ?? {};
      known = {
        ...known,
        listedMs: nowMs,
        last: head?.incarnation === identity.incarnation ? summaryOf(head) : null,
      };
      if (known.last?.index === registry.state.index) backups.confirm();
    }
    const intervalMs = options.intervalMs + jitter * JITTER_MS_MAX;
    const times = { nowMs: clock.now(), intervalMs, gapMs: GAP_MS * (1 + jitter / 2) };
    return nowMs >= known.fromMs && isRegistryBackupDue(registry.state, known.last, times);
  };

  const backUp = async (): Promise<void> => {
    const identity = healthyIdentity(deps);
    if (identity === null) return;
    const { path, head } = await backups.save(registry.state, identity);
    log.info({ path, index: head.index, bytes: head.bytes }, "created a registry backup");
    known &&= { ...known, last: summaryOf(head) };
  };

  return {
    kind: "registry",
    subjects: () => (options.intervalMs === 0 ? [] : [deps.identity() === null ? LEFTOVERS : REGISTRY]),
    isDue: async (subject) => (subject === REGISTRY ? isDue() : !hasCheckedLeftovers),
    backUp: (subject) => (subject === REGISTRY ? backUp() : warnOfLeftovers()),
    checkIntervalMs: () => CHECK_INTERVAL_MS,
    firstRetryMs: 600_000,
    timeoutMs: 300_000,
  };
}
