// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { mkdir, readFile, rm, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import type { LaunchSpec, Runner } from "#agent/instances/drivers/driver-interface.ts";
import type { Container } from "#agent/ports/privileged.ts";
import { currentBoot } from "#agent/host/supervision/process-identity.ts";
import { prepareFileSystem, waitForLoopRelease } from "./ext4-disks.ts";

const DISK_MIB = 4;
const PROBE_TIMEOUT_MS = 15_000;
const POLL_INTERVAL_MS = 20;

/**
 * Returns the first runtime that can actually run a container on this host. If none can, rejects with the first
 * runtime's error.
 *
 * @param uuid An ID that no instance of any agent on this machine uses.
 * @param local The directory of instance disks.
 * @param memo File that caches the result until the next reboot, to keep agent restarts fast.
 */
export async function findWorkingRuntime(
  runner: Runner,
  runtimes: readonly Container["runtime"][],
  { uuid, local, memo }: Readonly<Record<"uuid" | "local" | "memo", string>>,
): Promise<Container["runtime"]> {
  const cached = await readFile(memo, "utf8").catch(() => "");
  const known = runtimes.find((runtime) => cached === `${currentBoot()} ${runtime}`);
  if (known !== undefined) return known;
  const directory = join(local, uuid);
  const [home, path] = [join(directory, "home"), join(directory, `disk-${uuid}`)];
  const clear = async (): Promise<void> => {
    await runner.kill(uuid);
    await waitForLoopRelease([path]);
    await runner.remove(uuid);
    await rm(directory, { recursive: true, force: true });
  };
  const failures = [];
  for (const runtime of runtimes) {
    await clear();
    try {
      await mkdir(home, { recursive: true, mode: 0o700 });
      await writeFile(path, "", { mode: 0o600 });
      await truncate(path, DISK_MIB * 2 ** 20);
      await prepareFileSystem(path);
      const failure = await runProbe(runner, probeLaunch(runtime, { uuid, home, path }));
      if (failure === null) {
        await writeFile(memo, `${currentBoot()} ${runtime}`, { mode: 0o600 });
        return runtime;
      }
      failures.push(`${runtime} cannot run containers on this host: ${failure}`);
    } finally {
      await clear();
    }
  }
  throw new Error(failures[0]);
}

/** Describes a probe container that holds only its init program, which prints its version. */
function probeLaunch(
  runtime: Container["runtime"],
  { uuid, home, path }: Readonly<Record<"uuid" | "home" | "path", string>>,
): LaunchSpec {
  const container = { runtime, hostname: uuid, disks: [path], cards: [], nameServers: [], untilS: null };
  const desired = { uuid, name: uuid, system: uuid, run: 0, installed: 0, nics: [], cards: [], params: {} };
  return {
    ...desired,
    memory: 128,
    vcpus: 1,
    home,
    disks: [{ uuid, path, size: DISK_MIB }],
    untilMs: null,
    program: { command: () => ["/dev/init", "-V"], user: null, container },
  };
}

async function runProbe(runner: Runner, launch: LaunchSpec): Promise<string | null> {
  await runner.start(launch);
  const deadlineMs = performance.now() + PROBE_TIMEOUT_MS;
  while (performance.now() < deadlineMs) {
    const status = await runner.inspect(launch.uuid);
    if (status.state === "ended")
      return status.well ? null : status.outputTail?.trim().split("\n").at(-1) || status.why;
    await sleep(POLL_INTERVAL_MS);
  }
  return "the test container did not exit in time";
}
