import { chunksFrom } from "#agent/lib/backup-store/download.ts";
import { manifestVerifier } from "#agent/lib/backup-store/authentication.ts";
import { readKeys } from "#agent/lib/backup-store/encryption.ts";
import { openStore } from "#agent/lib/backup-store/open-store.ts";
import {
  MANIFEST_FILE,
  parseManifest,
  type BackupKind,
  type BackupSource,
  type BackupStore,
} from "#agent/lib/backup-store/store-interface.ts";
import { joinChunks } from "#agent/lib/files/read-chunks.ts";
import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import { LogBatch } from "#shared/model/log-archive.ts";
import { DATABASE_BACKUPS, LOG_DIRECTORY } from "./peer-transfer.ts";

const MANIFEST_BYTES_MAX = 2 ** 20;
/** How long a listing reuses the last batch of a backup that has a successor. */
const CACHE_MS = 600_000;
const CONCURRENT_READS_MAX = 8;

type Setting = BackupStoreSetting & { readonly dataDir: string };
type Base = Pick<DatabaseBackup, "id" | "authenticated">;

const batchesOf = (backup: string): BackupKind<LogBatch> => ({
  directory: `${LOG_DIRECTORY}/${backup}`,
  manifest: LogBatch,
});

/** Batches sort by timeline first, so that one that a former primary uploads late is not taken for the last. */
export function newBatchId({ end, number }: Pick<LogBatch, "end" | "number">): string {
  const digits = [end.history.timeline, number].map((count) => String(count).padStart(8, "0"));
  return [...digits, crypto.randomUUID().slice(0, 8)].join("-");
}

/** Reads a backup's batches through the source of the backups, which may be another host. */
export function batchSource(source: BackupSource, backup: string): BackupSource {
  return {
    readFile: ({ id, file, ...range }, signal) =>
      chunksFrom(source, { ...range, id: LOG_DIRECTORY, file: `${backup}/${id}/${file}` }, signal),
  };
}

/** Returns a reader of a backup's batches. It resolves with null for one that is unfinished, or less authentic than the backup. */
export async function batchReader(
  source: BackupSource,
  backup: Base & { readonly directory?: string },
  keyFile: string | undefined,
) {
  const isAuthentic = backup.authenticated === true ? manifestVerifier(await readKeys(keyFile)) : () => true;
  const batches = batchSource(source, backup.directory ?? backup.id);
  return async (id: string, signal: AbortSignal): Promise<LogBatch | null> => {
    const content = chunksFrom(batches, { id, file: MANIFEST_FILE, at: 0 }, signal);
    const text = await joinChunks(content, MANIFEST_BYTES_MAX).catch((error: unknown) => {
      if (isKind(error, "not_found")) return null;
      throw error;
    });
    const batch = text && parseManifest(batchesOf(backup.id), text.toString());
    return batch?.id === id && batch.backup === backup.id && isAuthentic(batch) ? batch : null;
  };
}

/** The store of database backups. Its listings include the log that follows a backup, in `span` and `bytes`. */
export interface DatabaseStore extends BackupStore<DatabaseBackup> {
  openLog(backup: Base): Promise<BackupStore<LogBatch>>;
  lastBatchOf(backup: Base, signal: AbortSignal): Promise<LogBatch | null>;
}

export async function openDatabaseStore(
  deps: { readonly clock: Clock },
  setting: Setting,
): Promise<DatabaseStore> {
  const store = await openStore(deps, setting, DATABASE_BACKUPS);
  const openLog = ({ id }: Base) => openStore(deps, setting, batchesOf(id));
  const lastBatchOf = async (backup: Base, signal: AbortSignal): Promise<LogBatch | null> => {
    const read = await batchReader(store, backup, setting.encryptionKeyFile);
    for (const id of (await (await openLog(backup)).listIds(signal)).toSorted().toReversed()) {
      const batch = await read(id, signal);
      if (batch !== null) return batch;
    }
    return null;
  };
  const cache = new Map<string, { readonly last: LogBatch | null; readonly atMs: number }>();
  const withLog = async (backup: DatabaseBackup, all: readonly DatabaseBackup[], signal: AbortSignal) => {
    const { span: _claimed, ...stored } = backup;
    if (backup.log === undefined) return stored;
    const { last } = cache.get(backup.id) ?? { last: await lastBatchOf(backup, signal) };
    // Another incarnation's log goes on beside this one's, and a log goes on while the next backup is uploaded.
    const hasEnded = deps.clock.now() - (last?.at ?? backup.at) > CACHE_MS;
    const hasSuccessor = all.some((one) => one.replicaset === backup.replicaset && one.at > backup.at);
    if (hasEnded && hasSuccessor && !cache.has(backup.id))
      cache.set(backup.id, { last, atMs: deps.clock.monotonicMs() });
    if (last === null) return stored;
    return { ...stored, bytes: stored.bytes + last.totalBytes, span: { head: last.id, untilMs: last.at } };
  };
  return {
    location: store.location,
    openLog,
    lastBatchOf,
    async list(signal) {
      for (const [id, { atMs }] of cache) if (deps.clock.monotonicMs() - atMs > CACHE_MS) cache.delete(id);
      const [all, listed] = [await store.list(signal), [] as DatabaseBackup[]];
      for (let from = 0; from < all.length; from += CONCURRENT_READS_MAX) {
        const some = all.slice(from, from + CONCURRENT_READS_MAX);
        listed.push(...(await Promise.all(some.map((one) => withLog(one, all, signal)))));
      }
      return listed;
    },
    listIds: (...args) => store.listIds(...args),
    readChunk: (...args) => store.readChunk(...args),
    save: (...args) => store.save(...args),
    remove: (...args) => store.remove(...args),
    sweep: (...args) => store.sweep(...args),
    missingBytesFor: (bytes) => store.missingBytesFor(bytes),
  };
}
