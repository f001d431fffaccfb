import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { errorCode } from "#shared/lib/error-code.ts";

/** The leaf cgroup that the service's processes move into, so that sibling cgroups can have limits. */
export const ASIDE = "muster-agent";

/**
 * Enables controllers (`+memory +cpu`) for a cgroup's children. The kernel requires the parent to have no processes
 * ("no internal process constraint", admin-guide/cgroup-v2), so a service's processes are moved into a leaf cgroup.
 * Rejects for a busy non-service cgroup, such as a login session's, which may hold unrelated processes.
 */
export async function delegate(folder: string, controllers: string): Promise<void> {
  const enable = (): Promise<void> => writeFile(join(folder, "cgroup.subtree_control"), controllers);
  try {
    await enable();
  } catch (error) {
    if (errorCode(error) !== "EBUSY" || !folder.endsWith(".service")) throw error;
    const aside = join(folder, ASIDE);
    await mkdir(aside, { recursive: true });
    const pids = (await readFile(join(folder, "cgroup.procs"), "utf8"))
      .split("\n")
      .filter((pid) => pid !== "");
    // A process that cannot be moved has usually exited. Otherwise `enable` fails below.
    for (const pid of pids) await writeFile(join(aside, "cgroup.procs"), pid).catch(() => undefined);
    await enable();
  }
}
