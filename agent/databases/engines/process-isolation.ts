import type { NetConnectOpts } from "node:net";
import { join } from "node:path";

import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { SharedDirectory } from "#agent/ports/privileged.ts";
import { IsolationTrial } from "#agent/host/supervision/unit-isolation-fallback.ts";
import type { Command } from "#agent/host/supervision/start-or-adopt-process.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";

const FIRST_UNPRIVILEGED_PORT = 1024;

interface Options {
  /** The agent's directory for this database. */
  readonly directory: string;
  /** Directories that the systemd unit may write besides its working directory. */
  readonly shared?: readonly SharedDirectory[];
  /** Socket address that is probed to check that a custom database command works in isolation. See `IsolationTrial`. */
  readonly endpoint: NetConnectOpts;
  readonly obstacle?: () => Promise<string | null>;
}

/** Returns the options that isolate a managed database's process from the agent. */
export function isolationOf(
  deps: { readonly clock: Clock },
  { name, workDir, listen, command, isolated = true }: EngineSetting,
  { directory, shared = [], endpoint, obstacle = async () => null }: Options,
): Pick<Command, "isolated" | "exempt" | "trial"> {
  const unitSpec = {
    unit: `database-${name}`,
    folders: [{ path: workDir }, ...shared],
    lowPorts: listen.port < FIRST_UNPRIVILEGED_PORT,
  };
  if (!isolated) return { isolated: unitSpec, exempt: "`isolated` is false in the database's settings" };
  if (command === null) return { isolated: unitSpec };
  if (isUnder(directory, workDir))
    return { isolated: unitSpec, exempt: "the database's `work_dir` contains the agent's files" };
  return {
    isolated: unitSpec,
    trial: new IsolationTrial(deps, { marker: join(directory, "isolated"), endpoint, obstacle }),
  };
}
