import { stat } from "node:fs/promises";

import type { SharedDirectory } from "#agent/ports/privileged.ts";
import { isSafeUnitPath } from "#shared/lib/file-path-checks.ts";

/** Why the root helper would not give these directories to a unit; null if it would. */
export async function whyNotShareable(directories: readonly SharedDirectory[]): Promise<string | null> {
  for (const { path } of directories) {
    if (!isSafeUnitPath(path))
      return `systemd cannot mount ${JSON.stringify(path)}: the path has an unsupported character`;
    if ((await stat(path)).uid !== process.getuid?.()) return `${path} does not belong to the agent's user`;
  }
  return null;
}
