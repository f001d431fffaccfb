// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { mkdir, readFile, rm, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import type { Launch, Runner } from "#agent/instances/drivers/driver.ts";
import type { Container } from "#agent/ports/privileged.ts";
import { currentBoot } from "#agent/supervision/identity.ts";
import { prepare, untilReleased } from "./disks.ts";

const DISK_MIB = 4;
const RUN_MS_MAX = 15_000;
const RUN_EVERY_MS = 20;

/**
 * Returns the first runtime that can actually run a container on this host. If none can, rejects with the first
 * runtime's error.
 *
 * @param uuid An ID that no instance of any agent on this machine uses.
 * @param local The directory of instance disks.
 * @param memo File that caches the result until the next reboot, to keep agent restarts fast.
 */
export async function workingRuntime(
  runner: Runner,
  runtimes: readonly Container["runtime"][],
  { uuid, local, memo }: Readonly<Record<"uuid" | "local" | "memo", string>>,
): Promise<Container["runtime"]> {
  const noted = await readFile(memo, "utf8").catch(() => "");
  const known = runtimes.find((runtime) => noted === `${currentBoot()} ${runtime}`);
  if (known !== undefined) return known;
  const folder = join(local, uuid);
  const [home, path] = [join(folder, "home"), join(folder, `disk-${uuid}`)];
  const clear = async (): Promise<void> => {
    await runner.kill(uuid);
    await untilReleased([path]);
    await runner.remove(uuid);
    await rm(folder, { recursive: true, force: true });
  };
  const faults = [];
  for (const runtime of runtimes) {
    await clear();
    try {
      await mkdir(home, { recursive: true, mode: 0o700 });
      await writeFile(path, "", { mode: 0o600 });
      await truncate(path, DISK_MIB * 2 ** 20);
      await prepare(path);
      const fault = await faultOf(runner, launchOf(runtime, { uuid, home, path }));
      if (fault === null) {
        await writeFile(memo, `${currentBoot()} ${runtime}`, { mode: 0o600 });
        return runtime;
      }
      faults.push(`${runtime} runs no container here: ${fault}`);
    } finally {
      await clear();
    }
  }
  throw new Error(faults[0]);
}

/** Describes a probe container that holds only its init program, which prints its version. */
function launchOf(
  runtime: Container["runtime"],
  { uuid, home, path }: Readonly<Record<"uuid" | "home" | "path", string>>,
): Launch {
  const container = { runtime, hostname: uuid, disks: [path], cards: [], nameServers: [], untilS: null };
  const wanted = { uuid, name: uuid, system: uuid, run: 0, installed: 0, nics: [], cards: [], params: {} };
  return {
    ...wanted,
    memory: 128,
    vcpus: 1,
    home,
    disks: [{ uuid, path, size: DISK_MIB }],
    untilMs: null,
    program: { command: () => ["/dev/init", "-V"], user: null, container },
  };
}

async function faultOf(runner: Runner, launch: Launch): Promise<string | null> {
  await runner.start(launch);
  const lateMs = performance.now() + RUN_MS_MAX;
  while (performance.now() < lateMs) {
    const seen = await runner.see(launch.uuid);
    if (seen.state === "ended") return seen.well ? null : seen.said?.trim().split("\n").at(-1) || seen.why;
    await sleep(RUN_EVERY_MS);
  }
  return "it does not end";
}
