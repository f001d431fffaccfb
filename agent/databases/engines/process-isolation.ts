// oxlint-disable-next-line no-restricted-imports -- reads the agent's own directory
import { readFile } from "node:fs/promises";
import type { NetConnectOpts } from "node:net";
import { join } from "node:path";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { SharedDirectory } from "#agent/ports/privileged.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import { IsolationTrial } from "#agent/host/supervision/unit-isolation-fallback.ts";
import type { Command } from "#agent/host/supervision/start-or-adopt-process.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";

const FIRST_UNPRIVILEGED_PORT = 1024;
const OPT_IN_REASON = "if its `command` needs only `work_dir`, set `isolated` to true in its settings";

interface Options {
  /** The agent's directory for this database. */
  readonly directory: string;
  /** Directories that the systemd unit may write besides its working directory. */
  readonly shared?: readonly SharedDirectory[];
  /** Socket address that is probed to check that a custom database command works in isolation. See `IsolationTrial`. */
  readonly endpoint: NetConnectOpts;
  /** Whether a lease guard must be able to stop the process. */
  readonly hasSignalPipes?: boolean;
  /** Whether the engine looks up its own user. */
  readonly hasUserEntry?: boolean;
  readonly obstacle?: () => Promise<string | null>;
}

/** Returns the options that isolate a managed database's process from the agent. */
export function isolationOf(
  deps: { readonly clock: Clock },
  { name, workDir, listen, command, isolated }: EngineSetting,
  {
    directory,
    shared = [],
    endpoint,
    hasSignalPipes = false,
    hasUserEntry = false,
    obstacle = async () => null,
  }: Options,
): Pick<Command, "isolated" | "exempt" | "trial"> {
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
  if (isUnder(directory, workDir))
    return { isolated: unitSpec, exempt: "the database's `work_dir` contains the agent's files" };
  const whyNotTried = async (): Promise<string | null> => {
    const needsOptIn = isolated !== true && (await predatesIsolation(workDir, directory));
    return (await obstacle()) ?? (needsOptIn ? OPT_IN_REASON : null);
  };
  return {
    isolated: unitSpec,
    trial: new IsolationTrial(deps, { marker: join(directory, "isolated"), endpoint, obstacle: whyNotTried }),
  };
}

/**
 * Whether a command was first found running as the agent's user. It may then use any of the agent's directories, such
 * as those in `ReadWritePaths=`, long after a trial has passed. The result is stored, because the pid file changes.
 */
async function predatesIsolation(workDir: string, directory: string): Promise<boolean> {
  const file = join(directory, "predates-isolation");
  const stored = await readFile(file, "utf8").catch(() => null);
  if (stored !== null) return stored === "true";
  const last = await readPidFile(workDir);
  const predates = last !== null && last.unit === undefined;
  // A full disk must not prevent the database's start.
  await writeFileAtomic(file, String(predates), 0o600).catch(() => {});
  return predates;
}
