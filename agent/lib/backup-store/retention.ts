import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { isAbandonedBackup } from "#shared/registry/queries/backup-ids.ts";
import { expiredBackups } from "#shared/registry/queries/backup-retention.ts";
import type { BackupStore, NewBackup } from "./store-interface.ts";

/** Timeout for deleting unfinished backups; the next backup continues the cleanup. */
const SWEEP_MS_MAX = 60_000;

interface Deps<M extends StoredBackup> {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly log: Log;
  readonly store: BackupStore<M>;
}

/** The backups of one database or instance that can expire, of any incarnation or cluster. */
interface Series {
  readonly list: () => Promise<readonly StoredBackup[]>;
  readonly keepMs: number;
}

/** Saves a backup, and deletes the older ones of its series that have expired or whose space it needs. */
export async function saveAndPrune<M extends StoredBackup>(
  deps: Deps<M>,
  backup: NewBackup<M>,
  series: Series,
  signal: AbortSignal,
): Promise<M> {
  const { store } = deps;
  await sweep(deps, signal);
  const bytes = await bytesOf(backup);
  await prune(deps, series, await store.missingBytesFor(bytes), signal);
  const missingBytes = await store.missingBytesFor(bytes);
  if (missingBytes > 0)
    throw new Error(`${store.location} needs another ${Math.ceil(missingBytes / 2 ** 20)} MiB of free space`);
  const saved = await store.save(backup, signal);
  await prune(deps, series, 0, signal);
  return saved;
}

/** Deletes a series' expired backups, and older ones first until `lacksBytes` are freed. */
export async function prune<M extends StoredBackup>(
  deps: Deps<M>,
  { list, keepMs }: Series,
  lacksBytes: number,
  signal: AbortSignal,
): Promise<void> {
  const series = await list();
  const limits = { nowMs: deps.clock.now(), keepMs, lacksBytes };
  await removeBackups(deps, expiredBackups(deps.registry.state, series, limits), signal);
}

export async function removeBackups<M extends StoredBackup>(
  { store, log }: Deps<M>,
  ids: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  for (const id of ids) {
    // Failing to delete an old, locked backup must not prevent new ones.
    await store.remove(id, signal).then(
      () => log.info({ id }, "deleted an old backup"),
      (err: unknown) => log.warn({ err, id }, "failed to delete an old backup"),
    );
  }
}

/** Deletes abandoned partial backups. Never rejects: a failed cleanup must not prevent a backup. */
async function sweep<M extends StoredBackup>(
  { registry, store, clock, log }: Deps<M>,
  signal: AbortSignal,
): Promise<void> {
  const deadline = AbortSignal.any([signal, AbortSignal.timeout(SWEEP_MS_MAX)]);
  await store
    .sweep((id) => isAbandonedBackup(registry.state, id, clock.now()), deadline)
    .catch((err: unknown) => log.warn({ err }, "failed to delete unfinished backups"));
}

export async function bytesOf({ directory, files }: Pick<NewBackup<StoredBackup>, "directory" | "files">) {
  const found = await Promise.all(files.map((name) => new WorkloadPath(directory).below(name).stat()));
  return found.reduce((sum, file) => sum + (file?.size ?? 0), 0);
}
