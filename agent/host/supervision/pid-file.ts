import { statSync } from "node:fs";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { pidFileIn, replacePidFile } from "./main-process.ts";
import { identify, isAlive, type ProcessIdentity } from "./process-identity.ts";

const Stored = Type.Object({
  pid: Type.Integer({ minimum: 2 }),
  startTicks: Type.String(),
  bootId: Type.String(),
  unit: Type.Optional(Type.String()),
  /** The inode of the pid file's directory, so that a copied directory does not claim the original's process. */
  inode: Type.Integer(),
  /** The supervising agent's pid and start time. */
  agent: Type.Optional(Type.Object({ pid: Type.Integer(), startTicks: Type.String() })),
});

/** Returns null if the pid file is missing or corrupt. A power cut can tear it, but also ends the process. */
export async function readPidFile(directory: string): Promise<ProcessIdentity | null> {
  return (await read(directory))?.identity ?? null;
}

/** Returns the pid of a directory's process, or null unless it runs. */
export async function livePidIn(directory: string): Promise<number | null> {
  const identity = await readPidFile(directory);
  return identity !== null && isAlive(identity) ? identity.pid : null;
}

/**
 * Reads the pid file before acting on its process. Rejects if another live agent supervises it, which means that two
 * configurations share a directory.
 */
export async function readOwnPidFile(directory: string): Promise<ProcessIdentity | null> {
  const { identity, agent } = (await read(directory)) ?? { identity: null };
  if (identity === null || agent === undefined || agent.pid === process.pid) return identity;
  if (isAlive(identity) && isAlive({ ...agent, bootId: identity.bootId }))
    throw new Error(
      `another agent (process ${agent.pid}) runs a process in ${directory}; use a separate directory for each agent`,
    );
  return identity;
}

async function read(directory: string) {
  try {
    await using file = await WorkloadPath.entry(pidFileIn(directory)).open();
    // Check the pid file's owner, since an isolated program can also write to its directory.
    if (!isOwn((await file.stat()).uid)) return null;
    const { inode, agent, ...identity } = Value.Parse(Stored, JSON.parse(await file.readFile("utf8")));
    return inode === statSync(directory).ino ? { identity, agent } : null;
  } catch (error) {
    const code = errorCode(error);
    if (code !== null && code !== "ENOENT") throw error;
    return null;
  }
}

const isOwn = (uid: number): boolean => uid === process.getuid?.() || uid === 0;

/** Synchronous, because an agent killed between spawning and writing the pid file would start a duplicate. */
export function writePidFile(directory: string, identity: ProcessIdentity): void {
  const self = identify(process.pid);
  const agent = self === null ? {} : { agent: { pid: self.pid, startTicks: self.startTicks } };
  replacePidFile(directory, { ...identity, inode: statSync(directory).ino, ...agent });
}

export function removePidFile(directory: string): Promise<void> {
  return WorkloadPath.entry(pidFileIn(directory)).remove();
}
