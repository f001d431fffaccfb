import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { SharedDirectory } from "#agent/ports/privileged.ts";
import type { Command } from "#agent/host/supervision/start-or-adopt-process.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";

const FIRST_UNPRIVILEGED_PORT = 1024;

interface Options {
  /** The agent's directory for this database. */
  readonly directory: string;
  /** Directories that the systemd unit may write besides its working directory. */
  readonly shared?: readonly SharedDirectory[];
  /** Whether a lease guard must be able to stop the process. */
  readonly hasSignalPipes?: boolean;
  /** Whether the engine looks up its own user. */
  readonly hasUserEntry?: boolean;
  readonly obstacle?: () => Promise<string | null>;
}

/** Returns the options that isolate a managed database's process from the agent. */
export function isolationOf(
  { name, workDir, listen, command, isolated }: EngineSetting,
  {
    directory,
    shared = [],
    hasSignalPipes = false,
    hasUserEntry = false,
    obstacle = async () => null,
  }: Options,
): Pick<Command, "isolated" | "exempt" | "whyNotIsolable"> {
  const unitSpec = {
    unit: `database-${name}`,
    folders: [{ path: workDir }, ...shared],
    lowPorts: listen.port < FIRST_UNPRIVILEGED_PORT,
    ...(hasSignalPipes && { hasSignalPipes }),
    ...(hasUserEntry && { hasUserEntry }),
  };
  if (isolated === false)
    return { isolated: unitSpec, exempt: "`isolated` is false in the database's settings" };
  if (command === null) return { isolated: unitSpec };
  const whyNotIsolable = async (): Promise<string | null> =>
    isUnder(directory, workDir) ? "the database's `work_dir` contains the agent's files" : obstacle();
  return { isolated: unitSpec, whyNotIsolable };
}
