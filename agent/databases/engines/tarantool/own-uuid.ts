import { WorkloadPath } from "#agent/files/workload-path.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** The head of a file with data names the database that has written it. */
const HEAD_BYTES = 1024;

/** The newest snapshot of the Tarantool in this folder; null when it has never had any data. Rejects with path_error. */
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

/** The uuid of the Tarantool whose data is in this folder; null for none. It runs under no other one. */
export async function uuidOfTarantool(folder: string): Promise<string | null> {
  const path = await snapshotIn(new WorkloadPath(folder));
  if (path === null || (await path.stat())?.isFile() !== true) return null;
  await using file = await path.open();
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0);
  return /^Instance: (\S+)$/m.exec(buffer.toString("latin1", 0, bytesRead))?.[1] ?? null;
}
