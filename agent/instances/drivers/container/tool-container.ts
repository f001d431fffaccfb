// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { mkdir } from "node:fs/promises";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import type { Runner } from "#agent/instances/drivers/driver-interface.ts";
import type { Container, VolumeMount } from "#agent/ports/privileged.ts";
import { waitForLoopRelease } from "./ext4-disks.ts";

const POLL_INTERVAL_MS = 20;
const LIMITS = { memory: 1024, vcpus: 2 };

export interface ToolRun {
  readonly runtime: Container["runtime"];
  /** Holds the disks. Its name must be an ID that no instance or other tool of any agent on this machine uses. */
  readonly directory: string;
  readonly disks: readonly string[];
  readonly command: readonly [string, ...string[]];
  readonly imageDirectory?: string;
  readonly mounts?: readonly VolumeMount[];
}

/** Ends what an earlier `runToolContainer` in this directory has left, also one of a killed agent. */
export async function clearToolContainer(runner: Runner, directory: string): Promise<void> {
  const uuid = basename(directory);
  await runner.kill(uuid);
  await waitForLoopRelease([uuid]);
  await runner.remove(uuid);
}

/** Returns the path of a tool container's disk. */
export const toolDisk = (directory: string, name: string): string =>
  join(directory, `${basename(directory)}-${name}`);

/**
 * Runs one of the host's programs to its end in a container: with user IDs of its own, no network, and only its disks
 * to write to. Returns null if it succeeded, or else its output.
 */
export async function runToolContainer(
  runner: Runner,
  { runtime, directory, disks, command, imageDirectory, mounts }: ToolRun,
  signal: AbortSignal,
): Promise<string | null> {
  const [uuid, home] = [basename(directory), join(directory, "home")];
  const network = { hostname: "tool", cards: [], nameServers: [] };
  const container: Container = {
    runtime,
    disks,
    ...network,
    untilS: null,
    root: "tools",
    ...(mounts && { mounts }),
  };
  const desired = {
    uuid,
    name: uuid,
    system: uuid,
    run: 0,
    installed: 0,
    nics: [],
    resolvedNics: [],
    params: {},
  };
  await mkdir(home, { recursive: true, mode: 0o700 });
  try {
    await runner.start({
      ...desired,
      ...LIMITS,
      home,
      disks: disks.map((path) => ({ uuid, path, size: 0 })),
      untilMs: null,
      program: { command: () => command, user: null, container },
      ...(imageDirectory !== undefined && { imageDirectory }),
    });
    for (;;) {
      const status = await runner.inspect(uuid);
      if (status.state === "ended") return status.well ? null : status.outputTail?.trim() || status.why;
      signal.throwIfAborted();
      await sleep(POLL_INTERVAL_MS);
    }
  } finally {
    await clearToolContainer(runner, directory);
  }
}
