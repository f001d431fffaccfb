// oxlint-disable-next-line no-restricted-imports -- resolves paths, and opens nothing
import { realpath } from "node:fs/promises";
import { relative, resolve } from "node:path";

import { UnsafePath, WorkloadPath } from "#agent/files/workload-path.ts";
import type { EngineSetting } from "#agent/ports/engines.ts";
import { isUnder } from "#shared/lib/paths.ts";

/** Checks a path that a database names, in a reply or in a configuration file that it can write. Rejects with UnsafePath, or if the path is missing. */
export type Locate = (path: string, purpose?: "include") => Promise<WorkloadPath>;

/** The agent's own entries in its data directory. Operators keep declared databases beside them. */
const AGENT_ENTRIES =
  /^(?:(?:store|login-keys|engines|databases|instances|images|persist|tmp|forwarder|balancers|container-runtime)(?:\/|$)|[^/]+\.(?:pem|json)$)/;
const AGENT_SECRETS = /^\/(?:proc|run\/credentials|run\/muster)\/|^\/etc\/muster\/(?!.*\.conf$)/;

/**
 * A database with muster's command has all its files in its directory. With the operator's command they may be anywhere but among the agent's,
 * and so may configuration files that it includes.
 *
 * @param foreign further forbidden paths: other databases, backups and keys
 */
export function locatorOf(
  { workDir, managed, command }: Pick<EngineSetting, "workDir" | "managed" | "command">,
  dataDir: string,
  foreign: readonly string[] = [],
): Locate {
  return async (path, purpose) => {
    const [real, root] = await Promise.all([realpath(resolve(workDir, path)), resolved(workDir)]);
    // `real` holds no link now, and a WorkloadPath follows none that appears later.
    if (isUnder(real, root)) return new WorkloadPath(workDir).below(relative(root, real));
    const isAgents = AGENT_SECRETS.test(real) || AGENT_ENTRIES.test(relative(await realpath(dataDir), real));
    const isForeign = (await Promise.all(foreign.map(resolved))).some((other) => isUnder(real, other));
    if (isAgents || isForeign || (managed && command === null && purpose !== "include"))
      throw new UnsafePath(`${JSON.stringify(path)} leads outside the database's directory ${workDir}`);
    return new WorkloadPath("/").below(real.slice(1));
  };
}

function resolved(path: string): Promise<string> {
  return realpath(path).catch(() => path);
}
