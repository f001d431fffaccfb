import { spawn } from "node:child_process";
import { existsSync, readdirSync, readFileSync, rmSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { runNow } from "./commands.ts";

/** Prefix of test namespaces and directories. The creating process's pid follows it to identify the owner. */
export const PREFIX = "muster-netns-";

const OWNER = new RegExp(`^${PREFIX}(\\d+)-`);

/** Removes resources left by test runs that died from SIGKILL or the OOM killer. */
export function sweep(): void {
  remove((owner) => !existsSync(`/proc/${owner}`));
}

/** Removes the namespaces and directories created by the given process. */
export function removeOf(pid: number): void {
  remove((owner) => owner === pid);
}

/**
 * Spawns a detached process that cleans up when its pipe from this process closes. This covers every kind of exit,
 * including Ctrl-C, on which the test runner kills its workers.
 */
export function guardEnd(): void {
  const guard = new URL("guard.ts", import.meta.url).pathname;
  const child = spawn(process.execPath, [guard, String(process.pid)], {
    detached: true,
    stdio: ["pipe", "ignore", "inherit"],
  });
  child.unref();
  (child.stdin as Socket).unref();
}

function remove(isMeant: (owner: number) => boolean): void {
  const meant = (name: string): boolean => {
    const owner = OWNER.exec(name)?.[1];
    return owner !== undefined && isMeant(Number(owner));
  };
  const namespaces = runNow("ip", "netns", "list")
    .split("\n")
    .map((line) => line.split(" ")[0] ?? "")
    .filter(meant);
  for (const namespace of namespaces) removeNamespace(namespace);
  for (const folder of readdirSync(tmpdir()).filter(meant)) {
    const path = join(tmpdir(), folder);
    for (const mount of mountsBelow(path)) runNow("umount", "--lazy", mount);
    rmSync(path, { recursive: true, force: true });
  }
}

/** Deletes a network namespace and kills all processes in it. */
export function removeNamespace(namespace: string): void {
  for (const pid of runNow("ip", "netns", "pids", namespace).split("\n").filter(Boolean)) {
    runNow("kill", "-KILL", pid);
  }
  runNow("ip", "netns", "delete", namespace);
}

function mountsBelow(path: string): string[] {
  return readFileSync("/proc/self/mounts", "utf8")
    .split("\n")
    .map((line) => line.split(" ")[1] ?? "")
    .filter((mount) => mount.startsWith(`${path}/`));
}
