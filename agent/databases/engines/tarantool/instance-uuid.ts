import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** A data file's header contains the uuid of the instance that wrote it. */
const HEADER_BYTES = 1024;

async function newestSnapshot(directory: WorkloadPath): Promise<WorkloadPath | null> {
  const names = await directory.list().catch((error: unknown) => {
    throw new AppError("path_error", { path: directory.text, cause: String(error) });
  });
  const newest = names
    .filter((name) => name.endsWith(".snap"))
    .toSorted()
    .at(-1);
  return newest === undefined ? null : directory.below(newest);
}

/** Returns the instance uuid of a directory's data, or null. Tarantool loads the data only under that uuid. */
export async function uuidOfTarantool(directory: string): Promise<string | null> {
  const path = await newestSnapshot(new WorkloadPath(directory));
  if (path === null || (await path.stat())?.isFile() !== true) return null;
  await using file = await path.open();
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEADER_BYTES), 0, HEADER_BYTES, 0);
  return /^Instance: (\S+)$/m.exec(buffer.toString("latin1", 0, bytesRead))?.[1] ?? null;
}
