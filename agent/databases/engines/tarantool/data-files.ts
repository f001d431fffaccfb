import { WorkloadPath } from "#agent/files/workload-path.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";

/** Matches Tarantool's snapshots, write-ahead logs and per-space vinyl directories. */
export const DATA = /\.(?:snap|xlog|vylog)(?:\.inprogress)?$|^\d+$/;

/** Lists Tarantool's data files. They are always in the working directory; options cannot move them. */
export async function tarantoolFiles(workDir: string): Promise<DataFiles> {
  const folder = new WorkloadPath(workDir);
  const names = await folder.list();
  return { folder, names: names.filter((name) => DATA.test(name)), spread: 1.2 };
}
