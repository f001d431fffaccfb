import { basename, resolve } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { startOptions, type ConfigBase } from "./data-files.ts";
import { configFileOf } from "./startup-config.ts";

/**
 * Returns why a custom command cannot run isolated, or null. Redis starts even if it cannot save its data,
 * configuration or users, so all of them must be in `work_dir`.
 */
export async function whyNotIsolable(
  { workDir, locate, files = {} }: ConfigBase & Pick<EngineSetting, "files">,
  command: readonly [string, ...string[]],
): Promise<string | null> {
  if (!ENGINES.redis.programs.some((program) => basename(command[0]).startsWith(program)))
    return "the database's command does not start Redis directly, so muster cannot determine which files Redis uses";
  const options = await startOptions({ workDir, locate }, command).catch(() => null);
  if (options === null) return "the Redis configuration file cannot be read";
  if (resolve(workDir, options.get("dir") ?? ".") !== workDir)
    return "the Redis option `dir` differs from the database's `work_dir`";
  if (options.get("unixsocket"))
    return "other programs would lose access to the `unixsocket` if Redis ran as a separate user";
  for (const name of [configFileOf(command, workDir), options.get("aclfile")]) {
    if (!name) continue;
    const path = resolve(workDir, name);
    if (!isUnder(path, workDir)) return `Redis rewrites ${path}, which is outside its \`work_dir\``;
    const found = await WorkloadPath.entry(path)
      .stat()
      .catch(() => null);
    if (found?.uid === 0 || /^muster[.-]/.test(basename(path)))
      return `Redis would be unable to rewrite ${path} as a separate user`;
  }
  const secret = Object.values(files).find((path) => isUnder(path, workDir));
  return secret === undefined ? null : `the agent's file ${secret} is in the database's \`work_dir\``;
}
