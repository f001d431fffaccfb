import { WorkloadPath } from "#agent/files/workload-path.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** A data file's header contains the uuid of the instance that wrote it. */
const HEAD_BYTES = 1024;

/** Returns the newest snapshot in a directory, or null if there is none. Rejects with `path_error`. */
async function snapshotIn(folder: WorkloadPath): Promise<WorkloadPath | null> {
  const names = await folder.list().catch((error: unknown) => {
    throw new AppError("path_error", { path: folder.text, cause: String(error) });
  });
  const newest = names
    .filter((name) => name.endsWith(".snap"))
    .toSorted()
    .at(-1);
  return newest === undefined ? null : folder.below(newest);
}

/** Returns the instance uuid of a directory's data, or null. Tarantool loads the data only under that uuid. */
export async function uuidOfTarantool(folder: string): Promise<string | null> {
  const path = await snapshotIn(new WorkloadPath(folder));
  if (path === null || (await path.stat())?.isFile() !== true) return null;
  await using file = await path.open();
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0);
  return /^Instance: (\S+)$/m.exec(buffer.toString("latin1", 0, bytesRead))?.[1] ?? null;
}
