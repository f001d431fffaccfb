import { execFile } from "node:child_process";
import { readFile } from "node:fs/promises";
import { promisify } from "node:util";

import { DELETED_CODE, MAPPINGS_PER_PROCESS_MAX, type PrivilegedResponse } from "#agent/ports/privileged.ts";
import { mapsArguments } from "./systemd-units.ts";

const run = promisify(execFile);

const WORKLOAD_CGROUP = /\/muster-(?:database|instance|balancer)-[^/\n]+\.service$/m;
const OUTPUT_BYTES_MAX = 16 * 1024 * 1024;

/** Lists the deleted system files that workloads' processes run. Prints only paths, and so reveals no address. */
export async function listDeletedMappings(pids: readonly number[]): Promise<PrivilegedResponse> {
  const files: string[] = [];
  for (const pid of pids)
    if (WORKLOAD_CGROUP.test(await readFile(`/proc/${pid}/cgroup`, "utf8").catch(() => "")))
      files.push(`/proc/${pid}/maps`);
  if (files.length === 0) return { output: "" };
  const pattern = `${DELETED_CODE.before}\\K${DELETED_CODE.path}(?=${DELETED_CODE.after})`;
  const grep = ["grep", "-HosaP", `--max-count=${MAPPINGS_PER_PROCESS_MAX}`, pattern, ...files];
  const { stdout, stderr } = await run("systemd-run", mapsArguments(grep), { maxBuffer: OUTPUT_BYTES_MAX });
  if (stderr !== "") throw new Error(stderr);
  return { output: stdout };
}
