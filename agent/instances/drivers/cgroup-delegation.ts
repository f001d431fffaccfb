import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { errorCode } from "#shared/lib/system-error-code.ts";

/** The leaf cgroup that the service's processes move into, so that sibling cgroups can have limits. */
export const AGENT_LEAF_CGROUP = "muster-agent";

/**
 * Enables controllers (`+memory +cpu`) for a cgroup's children. The kernel requires the parent to have no processes
 * ("no internal process constraint", admin-guide/cgroup-v2), so a service's processes are moved into a leaf cgroup.
 * Rejects for a busy non-service cgroup, such as a login session's, which may hold unrelated processes.
 */
export async function delegateControllers(directory: string, controllers: string): Promise<void> {
  const enable = (): Promise<void> => writeFile(join(directory, "cgroup.subtree_control"), controllers);
  try {
    await enable();
  } catch (error) {
    if (errorCode(error) !== "EBUSY" || !directory.endsWith(".service")) throw error;
    const leaf = join(directory, AGENT_LEAF_CGROUP);
    await mkdir(leaf, { recursive: true });
    const pids = (await readFile(join(directory, "cgroup.procs"), "utf8"))
      .split("\n")
      .filter((pid) => pid !== "");
    // A process that cannot be moved to the leaf cgroup has usually exited. If not, enabling controllers fails.
    for (const pid of pids) await writeFile(join(leaf, "cgroup.procs"), pid).catch(() => undefined);
    await enable();
  }
}
