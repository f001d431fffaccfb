import { existsSync } from "node:fs";
import { lstat, readFile } from "node:fs/promises";
import { dirname, join } from "node:path";

import type { Target } from "#agent/cli/api-client.ts";

import { DevPidFile } from "./agent-processes.ts";
import { CA_FILE, DEFAULT_DEV_DIR, loadCredentials, planDevAgents } from "./agent-setup.ts";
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
  // Another user could plant a directory in /tmp, to receive the secrets that a command sends.
  const isOwn = (await lstat(dir).catch(() => null))?.uid === process.getuid?.();
  const live = isOwn ? await new DevPidFile(dir).firstLiveAgent() : null;
  const agent = live && planDevAgents({ dir, agents: live.index + 1, basePort: live.basePort }).at(-1);
  if (!agent) return dirname(from) === from ? null : findTrialCluster(dirname(from));
  if (agent.socket !== null) return { dir, target: targetOf(agent, null) };
  const ca = await readFile(join(dir, CA_FILE), "utf8").catch(() => null);
  if (ca === null) return null; // The cluster is still forming.
  return { dir, target: { url: agent.url, credentials: await loadCredentials(dir), insecure: false, ca } };
}
