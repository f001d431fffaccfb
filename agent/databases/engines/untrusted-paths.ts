// oxlint-disable-next-line no-restricted-imports -- resolves paths, and opens nothing
import { realpath } from "node:fs/promises";
import { relative, resolve } from "node:path";

import { UnsafePath, WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";

/**
 * Validates an untrusted path from a database's reply or from a configuration file that it can write. Rejects with
 * `UnsafePath`, or if the path does not exist.
 */
export type Locate = (path: string, purpose?: "include") => Promise<WorkloadPath>;

/** The agent's own entries in its data directory. Operators keep declared databases beside them. */
const AGENT_ENTRIES =
  /^(?:(?:store|login-keys|engines|databases|instances|images|persist|tmp|forwarder|watchdog|balancers|container-runtime)(?:\/|$)|[^/]+\.(?:pem|json)$)/;
const AGENT_SECRETS = /^\/(?:proc|run\/credentials|run\/muster)\/|^\/etc\/muster\/(?!.*\.conf$)/;

/**
 * Returns a database's path validator. With muster's default command, all files must be in the database's directory. A
 * custom command's files, and included configuration files, may be anywhere except among the agent's files.
 *
 * @param forbidden Further forbidden paths: other databases, backups and keys.
 */
export function locatorOf(
  { workDir, managed, command }: Pick<EngineSetting, "workDir" | "managed" | "command">,
  dataDir: string,
  forbidden: readonly string[] = [],
): Locate {
  return async (path, purpose) => {
    const [real, root] = await Promise.all([realpath(resolve(workDir, path)), resolved(workDir)]);
    // The resolved path contains no symlinks now, and a `WorkloadPath` does not follow any that appear later.
    if (isUnder(real, root)) return new WorkloadPath(workDir).below(relative(root, real));
    const isAgentPath =
      AGENT_SECRETS.test(real) || AGENT_ENTRIES.test(relative(await realpath(dataDir), real));
    const isForbidden = (await Promise.all(forbidden.map(resolved))).some((other) => isUnder(real, other));
    if (isAgentPath || isForbidden || (managed && command === null && purpose !== "include"))
      throw new UnsafePath(
        `${JSON.stringify(path)} resolves to a path outside the database's directory ${workDir}`,
      );
    return new WorkloadPath("/").below(real.slice(1));
  };
}

function resolved(path: string): Promise<string> {
  return realpath(path).catch(() => path);
}
