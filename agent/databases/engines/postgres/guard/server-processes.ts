import { spawn } from "node:child_process";
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import type { Socket } from "node:net";
import { resolve } from "node:path";

import { statOf } from "#agent/host/supervision/process-identity.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import { ADMIN_USER } from "#shared/databases/engines/postgres/server-settings.ts";
import { DATA_DIRECTORY } from "./messages.ts";

// Each backend has a session of its own, and outlives a killed postmaster for as long as its query runs. So the
// server's processes are found by their working directory. All of this reads only /proc, and never waits for a disk.

interface ServerProcess {
  readonly pid: number;
  /** `agent`: a session of the agent. `client`: of an application. `other` may still become a client. */
  readonly kind: "agent" | "client" | "archiver" | "startup" | "other";
}

export function serverProcesses(): readonly ServerProcess[] {
  const directory = resolve(DATA_DIRECTORY);
  return readdirSync("/proc").flatMap((name): ServerProcess[] => {
    try {
      if (!/^\d+$/.test(name) || readlinkSync(`/proc/${name}/cwd`) !== directory) return [];
      if (readFileSync(`/proc/${name}/comm`, "utf8") !== "postgres\n") return [];
      return [{ pid: Number(name), kind: kindOf(readFileSync(`/proc/${name}/cmdline`, "utf8")) }];
    } catch {
      // The process has exited, or is another user's.
      return [];
    }
  });
}

/** A session's title is `postgres: USER DATABASE HOST(PORT) ACTIVITY`. */
function kindOf(title: string): ServerProcess["kind"] {
  if (title.startsWith(`postgres: ${ADMIN_USER} `) && title.includes(" [local]")) return "agent";
  if (/\(\d+\)/.test(title)) return title.startsWith("postgres: walsender ") ? "other" : "client";
  return (["archiver", "startup"] as const).find((kind) => title.startsWith(`postgres: ${kind}`)) ?? "other";
}

export function signal(pid: number, name: NodeJS.Signals): void {
  try {
    process.kill(pid, name);
  } catch {
    // The process has exited.
  }
}

/** Returns a letter of proc(5), such as `S` for sleeping and `T` for stopped. Undefined after the exit. */
export function stateOf(pid: number): string | undefined {
  return statOf(pid)?.state;
}

/** Kills the server. The postmaster gets to release its shared memory, and accepts no connection meanwhile. */
export function killServer(postmaster: number | null): void {
  if (postmaster !== null) signal(postmaster, "SIGQUIT");
  for (const { pid } of serverProcesses()) if (pid !== postmaster) signal(pid, "SIGKILL");
  if (postmaster !== null) signal(postmaster, "SIGCONT");
}

/** Does what `killServer` does, once its input ends. Each line of input names the current postmaster. */
const REAPER = `
  trap '' HUP INT TERM
  while read -r line; do postmaster=$line; done
  [ -z "$postmaster" ] || kill -QUIT "$postmaster"
  for path in /proc/[0-9]*; do
    pid=\${path#/proc/}
    [ "$path/cwd" -ef "$1" ] && [ "$pid" != "$postmaster" ] && read -r name <"$path/comm" &&
      [ "$name" = postgres ] && kill -KILL "$pid"
  done
  [ -z "$postmaster" ] || kill -CONT "$postmaster"
`;

/** Starts a process that kills the server if the guard dies. Returns the function that gives it the postmaster's pid. */
export function startReaper(onExit: () => void): (postmaster: number | null) => void {
  const reaper = spawn("/bin/sh", ["-c", REAPER, "muster-postgres-reaper", resolve(DATA_DIRECTORY)], {
    detached: true,
    env: childEnvironment("tool"),
    stdio: ["pipe", "ignore", "ignore"],
  });
  reaper.on("exit", onExit);
  const input = (reaper.stdin as Socket).on("error", () => {});
  return (postmaster) => void input.write(`${postmaster ?? ""}\n`);
}
