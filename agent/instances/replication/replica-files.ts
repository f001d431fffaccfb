import { unknownWriter, type DiskWriters } from "#shared/instances/disk-writer-history.ts";
import { nullIfDamaged, readHistory, writeHistory } from "./writer-history.ts";

/** A replica's files on this host. */
interface ReplicaFiles {
  readonly uuid: string;
  /** Holds the writer history. */
  readonly directory: string;
  /** See `Replica`. */
  readonly madeAt: number | undefined;
  /** Whether the files may hold acknowledged writes that the owner never had, and must keep them. */
  readonly isGuarded: boolean;
  /** Says how to discard such writes. */
  readonly remedy: string;
  /** Removes the files together with their history. */
  readonly remove: () => Promise<void>;
  /** Creates or grows the files, and calls `onNew` if it creates them. Returns false if some are lost. */
  readonly ensure: (onNew: () => Promise<void>) => Promise<boolean>;
}

/**
 * Makes a replica's files ready for a resync, and returns whether they were ever fully synced. Rejects if they hold
 * writes that the owner never had.
 */
export async function prepareReplica(files: ReplicaFiles, writers: DiskWriters): Promise<boolean> {
  const { uuid, directory, madeAt, isGuarded } = files;
  const before = await readHistory(directory, uuid).catch(nullIfDamaged);
  const divergent = isGuarded ? unknownWriter(before?.writers ?? [], writers) : undefined;
  if (divergent !== undefined)
    throw new Error(
      `the replica has writes from ${divergent.host} that the original lacks; to discard them, ${files.remedy}`,
    );
  if (madeAt !== undefined && before?.unfinished !== madeAt) await files.remove();
  const ensure = () =>
    files.ensure(() => writeHistory(directory, { uuid, writers, unfinished: madeAt ?? 0 }));
  if (!(await ensure())) {
    await files.remove();
    if (!(await ensure())) throw new Error("the replica's files cannot be created");
  }
  const history = (await readHistory(directory, uuid).catch(nullIfDamaged)) ?? { uuid, unfinished: 0 };
  await writeHistory(directory, { ...history, writers });
  return history.unfinished === undefined;
}
