import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";

/** Matches Tarantool's snapshots, write-ahead logs and per-space vinyl directories. */
export const DATA_FILE_PATTERN = /\.(?:snap|xlog|vylog)(?:\.inprogress)?$|^\d+$/;

/** Lists Tarantool's data files. They are always in the working directory; options cannot move them. */
export async function tarantoolFiles(workDir: string): Promise<DataFiles> {
  const directory = new WorkloadPath(workDir);
  const names = await directory.list();
  return { directory, names: names.filter((name) => DATA_FILE_PATTERN.test(name)), spaceFactor: 1.2 };
}
