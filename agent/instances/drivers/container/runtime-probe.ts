// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";

import type { Runner } from "#agent/instances/drivers/driver-interface.ts";
import type { Container } from "#agent/ports/privileged.ts";
import { currentBoot } from "#agent/host/supervision/process-identity.ts";
import { createDisk, EMPTY_DISK_BYTES } from "./ext4-disks.ts";
import { clearToolContainer, runToolContainer, toolDisk } from "./tool-container.ts";

/** The agent's start waits for the first attempt. Later ones wait longer, so that a slow host gets containers at all. */
const PROBE_TIMEOUT_MS = { first: 30_000, later: 300_000 };

/**
 * Returns the first runtime that can actually run a container on this host. If none can, rejects with the first
 * runtime's error.
 *
 * @param directory For the test container; see `ToolRun`.
 * @param memo File that caches the result until the next reboot, to keep agent restarts fast.
 */
export async function findWorkingRuntime(
  runner: Runner,
  runtimes: readonly Container["runtime"][],
  { directory, memo }: Readonly<Record<"directory" | "memo", string>>,
  attempt: keyof typeof PROBE_TIMEOUT_MS,
): Promise<Container["runtime"]> {
  const cached = await readFile(memo, "utf8").catch(() => "");
  const known = runtimes.find((runtime) => cached === `${currentBoot()} ${runtime}`);
  if (known !== undefined) return known;
  const failures = [];
  for (const runtime of runtimes) {
    const failure = await runProbe(runner, runtime, directory, PROBE_TIMEOUT_MS[attempt]);
    if (failure === null) {
      await writeFile(memo, `${currentBoot()} ${runtime}`, { mode: 0o600 });
      return runtime;
    }
    failures.push(`${runtime} cannot run containers on this host: ${failure.split("\n").at(-1)}`);
  }
  throw new Error(failures[0]);
}

async function runProbe(runner: Runner, runtime: Container["runtime"], directory: string, timeoutMs: number) {
  const disk = toolDisk(directory, "root");
  const signal = AbortSignal.timeout(timeoutMs);
  await clearToolContainer(runner, directory);
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    await createDisk(disk, EMPTY_DISK_BYTES);
    return await runToolContainer(runner, { runtime, directory, disks: [disk], command: ["true"] }, signal);
  } catch (error) {
    if (signal.aborted) return "the test container did not exit in time";
    throw error;
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
