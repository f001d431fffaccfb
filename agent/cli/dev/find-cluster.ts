import { existsSync } from "node:fs";
import { lstat } from "node:fs/promises";
import { dirname, join } from "node:path";

import type { Target } from "#agent/cli/client/api-client.ts";

import { DevPidFile } from "./agent-processes.ts";
import { DEFAULT_DEV_DIR } from "./agent-setup.ts";
import { targetOf } from "./bootstrap-cluster.ts";

/** The socket's directory, and the unit of a packaged or a manual installation. */
const INSTALLED = ["/run/muster", "/lib/systemd/system/muster.service", "/etc/systemd/system/muster.service"];

/** A stopped agent counts too: a command that is meant for it must not reach a trial cluster. */
export function isAgentInstalled(): boolean {
  return INSTALLED.some((path) => existsSync(path));
}

/** Finds a live agent of the user's trial cluster, which runs in `from` or one of its parents. */
export async function findTrialCluster(
  from: string,
): Promise<{ readonly dir: string; readonly target: Target } | null> {
  const dir = join(from, DEFAULT_DEV_DIR);
  const socket = (await isOwn(dir)) ? await new DevPidFile(dir).firstLiveSocket() : null;
  if (socket !== null && (await isOwn(dirname(socket)))) return { dir, target: targetOf({ socket }) };
  return dirname(from) === from ? null : findTrialCluster(dirname(from));
}

/** Another user could plant a directory in /tmp, to receive the secrets that a command sends. */
async function isOwn(dir: string): Promise<boolean> {
  return (await lstat(dir).catch(() => null))?.uid === process.getuid?.();
}
