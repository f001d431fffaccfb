import { spawn } from "node:child_process";
import { existsSync, readdirSync, readFileSync, rmSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { runSync } from "./run-command.ts";

/** Prefix of test namespaces and directories. The creating process's pid follows it to identify the owner. */
export const PREFIX = "muster-netns-";

const OWNER = new RegExp(`^${PREFIX}(\\d+)-`);

/** Removes resources left by test runs that died from SIGKILL or the OOM killer. */
export function removeOrphans(): void {
  remove((owner) => !existsSync(`/proc/${owner}`));
}

/** Removes the namespaces and directories created by the given process. */
export function removeOwnedBy(pid: number): void {
  remove((owner) => owner === pid);
}

/**
 * Spawns a detached process that cleans up when its pipe from this process closes. This covers every kind of exit,
 * including Ctrl-C, on which the test runner kills its workers.
 */
export function cleanUpOnExit(): void {
  const guard = new URL("cleanup-process.ts", import.meta.url).pathname;
  const child = spawn(process.execPath, [guard, String(process.pid)], {
    detached: true,
    stdio: ["pipe", "ignore", "inherit"],
  });
  child.unref();
  (child.stdin as Socket).unref();
}

function remove(matchesOwner: (owner: number) => boolean): void {
  const matches = (name: string): boolean => {
    const owner = OWNER.exec(name)?.[1];
    return owner !== undefined && matchesOwner(Number(owner));
  };
  const namespaces = runSync("ip", "netns", "list")
    .split("\n")
    .map((line) => line.split(" ")[0] ?? "")
    .filter(matches);
  for (const namespace of namespaces) removeNamespace(namespace);
  for (const directory of readdirSync(tmpdir()).filter(matches)) {
    const path = join(tmpdir(), directory);
    for (const mount of mountsBelow(path)) runSync("umount", "--lazy", mount);
    rmSync(path, { recursive: true, force: true });
  }
}

/** Deletes a network namespace and kills all processes in it. */
export function removeNamespace(namespace: string): void {
  for (const pid of runSync("ip", "netns", "pids", namespace).split("\n").filter(Boolean)) {
    runSync("kill", "-KILL", pid);
  }
  runSync("ip", "netns", "delete", namespace);
}

function mountsBelow(path: string): string[] {
  return readFileSync("/proc/self/mounts", "utf8")
    .split("\n")
    .map((line) => line.split(" ")[1] ?? "")
    .filter((mount) => mount.startsWith(`${path}/`));
}
