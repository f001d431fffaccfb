import type { ArchiveDriver } from "#agent/databases/engines/archive-interface.ts";
import { fetchBackup } from "#agent/lib/backup-store/download.ts";
import { decrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import type { BackupSource } from "#agent/lib/backup-store/store-interface.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { RestoreParams } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { replayOf } from "#shared/databases/restore-moments.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { LogBatch } from "#shared/model/log-archive.ts";
import { ENCRYPTED_VERSION } from "#shared/model/stored-backups.ts";
import { batchReader, batchSource } from "./log-store.ts";

type Task = Pick<HostTask, "params" | "signal" | "appendLog">;

interface Deps {
  readonly archive: Pick<ArchiveDriver, "recover">;
  readonly source: BackupSource;
  readonly encryptionKeyFile: string | undefined;
  readonly reinitializer: { requireSpaceFor(bytes: number): Promise<void> };
}

/** Replaces the fetched files of a backup with the data at the moment that the restore task names. */
export async function replayLog(
  task: Task,
  backup: DatabaseBackup,
  directory: string,
  deps: Deps,
): Promise<void> {
  const { params, signal, appendLog } = task;
  const { archive, source, encryptionKeyFile, reinitializer } = deps;
  const { log: start, engineVersion } = backup;
  if (start === undefined) throw new Error("it is not the backup of a continuous archive");
  const { atMs } = (params as RestoreParams).log ?? {};
  const { batches, stopAtMs } = replayOf(await readBatches(task, deps), atMs);
  const last = batches.at(-1);
  await reinitializer.requireSpaceFor(start.dataBytes + (last?.totalBytes ?? 0));
  for (const batch of batches) {
    await fetchBackup(batchSource(source, backup.id), batch, directory, signal);
    if (batch.version === ENCRYPTED_VERSION)
      await decrypt(batch, { keys: await readKeys(encryptionKeyFile), directory }, signal);
  }
  appendLog(`Recovering the data as of ${isoSeconds(epochMs(atMs ?? last?.at ?? backup.at))}.`);
  const stop = stopAtMs === null ? { reachedLsn: last?.reachedLsn ?? 0 } : { atMs: stopAtMs };
  await archive.recover({ directory, engineVersion, end: last?.end ?? start.end, stop }, signal);
}

/** Returns the batches up to the task's `head`, oldest first. Each names the one before, so none can be left out. */
async function readBatches(
  { params, signal }: Task,
  { source, encryptionKeyFile }: Deps,
): Promise<LogBatch[]> {
  const { backup, authenticated = false, log } = params as RestoreParams;
  const read = await batchReader(source, { id: backup, authenticated }, encryptionKeyFile);
  const batches: LogBatch[] = [];
  for (let id = log?.head ?? null; id !== null;) {
    const batch = await read(id, signal);
    if (batch === null || batch.number >= (batches.at(-1)?.number ?? Infinity))
      throw new Error(`its log is damaged: the batch ${id} is missing, or has changed`);
    batches.push(batch);
    id = batch.previous;
  }
  return batches.toReversed();
}
