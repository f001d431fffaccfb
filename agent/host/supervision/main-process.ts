import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { runTool } from "#agent/lib/run-tool.ts";
import { identify } from "./process-identity.ts";

// Records which process is a directory's main one. Small resident processes use this too, so it needs no schema library.

const NOTIFY_MS_MAX = 10_000;

export const pidFileIn = (directory: string): string => join(directory, "muster.pid");

export function replacePidFile(directory: string, content: object): void {
  const path = pidFileIn(directory);
  rmSync(`${path}.new`, { force: true });
  writeFileSync(`${path}.new`, `${JSON.stringify(content)}\n`, { mode: 0o600, flag: "wx" });
  renameSync(`${path}.new`, path);
}

/** Lets a supervised process name another in its place: to agents, and to systemd if it runs as a unit. */
export async function nameMainProcess(directory: string, pid: number): Promise<void> {
  const [path, identity] = [pidFileIn(directory), identify(pid)];
  if (identity === null) throw new Error(`process ${pid} has exited`);
  if (existsSync(path))
    replacePidFile(directory, { ...(JSON.parse(readFileSync(path, "utf8")) as object), ...identity });
  const { NOTIFY_SOCKET } = process.env;
  if (NOTIFY_SOCKET !== undefined)
    await runTool(["systemd-notify", `MAINPID=${pid}`], { env: { NOTIFY_SOCKET }, timeout: NOTIFY_MS_MAX });
}
