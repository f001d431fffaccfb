import { fetchBackup } from "#agent/lib/backup-store/download.ts";
import { MANIFEST_FILE, type BackupSource, type NewBackup } from "#agent/lib/backup-store/store-interface.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { LogBatch } from "#shared/model/log-archive.ts";
import { batchReader, batchSource, type DatabaseStore } from "./log-store.ts";
import type { OfferedBatch } from "./peer-transfer.ts";

// Where each host has a store of its own, a new primary adds its batches to the backup on the former primary's host. It
// puts each into its own store for a moment, and that host copies it from there.

/** Has another host store a batch. `offer` asks that host to call `adoptBatch`. */
export async function sendBatch(
  { store, offer }: { readonly store: DatabaseStore; readonly offer: (batch: OfferedBatch) => Promise<void> },
  batch: NewBackup<LogBatch>,
  node: string,
  signal: AbortSignal,
): Promise<LogBatch> {
  const directory = `outgoing-${node}`;
  const outgoing = await store.openLog({ id: directory });
  try {
    const saved = await outgoing.save(batch, signal);
    await offer({ directory, backup: saved.backup, id: saved.id });
    return saved;
  } finally {
    await store.remove(directory, signal);
  }
}

/** Copies a batch from another host into this host's store, unchanged. A restore authenticates it. */
export async function adoptBatch(
  {
    store,
    source,
    dataDir,
  }: { readonly store: DatabaseStore; readonly source: BackupSource; readonly dataDir: string },
  { directory, backup, id }: OfferedBatch,
  signal: AbortSignal,
): Promise<void> {
  // Nothing would ever delete a log without its backup.
  await store.readChunk(backup, MANIFEST_FILE, 0, signal);
  const manifest = await (await batchReader(source, { id: backup, directory }, undefined))(id, signal);
  if (manifest === null) throw new Error(`the batch ${id} was not found`);
  if ((await store.missingBytesFor(manifest.bytes)) > 0) throw new Error(`${store.location} is full`);
  const stage = new WorkloadPath(dataDir).below(`incoming-log-${directory}`);
  try {
    await fetchBackup(batchSource(source, directory), manifest, await stage.makePrivate(), signal);
    const files = manifest.files.map(({ name }) => name);
    await (await store.openLog({ id: backup })).save({ directory: stage.text, files, manifest }, signal);
  } finally {
    await stage.remove();
  }
}
