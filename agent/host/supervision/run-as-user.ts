import { userInfo } from "node:os";

import { runTool } from "#agent/lib/run-tool.ts";
import type { CommandLine } from "#shared/services/service-config.ts";

export interface SystemUser {
  readonly uid: number;
  readonly gid: number;
}

/**
 * Resolves the user to run a program as, or null for the agent's own. Rejects if that user cannot be used.
 *
 * @param runCommand Runs a command and returns its output. Not all users are in local files, and the lookup can be
 *   slow.
 */
export async function userOf(
  name: string | null,
  runCommand: (command: CommandLine) => Promise<string> = async (command) => (await runTool(command)).stdout,
): Promise<SystemUser | null> {
  if (name === null) return null;
  const own = userInfo();
  if (own.username === name) return null;
  if (own.uid !== 0)
    throw new Error(
      `the agent must run as root to start a process as user ${name}, but it runs as ${own.username}`,
    );
  const [, uid, gid] = /^uid=(\d+)\S* gid=(\d+)/.exec(await runCommand(["id", name])) ?? [];
  if (uid === undefined) throw new Error(`user ${name} does not exist`);
  return { uid: Number(uid), gid: Number(gid) };
}

/** Returns a command prefix that switches to a user and its groups. The agent must run as root. */
export function asUser({ uid, gid }: SystemUser): readonly [string, ...string[]] {
  return ["setpriv", `--reuid=${uid}`, `--regid=${gid}`, "--init-groups", "--"];
}
