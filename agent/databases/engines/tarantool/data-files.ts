import { WorkloadPath } from "#agent/files/workload-path.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";

/** Snapshots and journals; and of vinyl one folder for each space. */
export const DATA = /\.(?:snap|xlog|vylog)(?:\.inprogress)?$|^\d+$/;

/** In the folder that muster gives to the database: options cannot move them. */
export async function tarantoolFiles(workDir: string): Promise<DataFiles> {
  const folder = new WorkloadPath(workDir);
  const names = await folder.list();
  return { folder, names: names.filter((name) => DATA.test(name)), spread: 1.2 };
}
