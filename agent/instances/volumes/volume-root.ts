import { spawn } from "node:child_process";
import { once } from "node:events";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { readOwnPidFile, writePidFile } from "#agent/host/supervision/pid-file.ts";
import { identify, isAlive } from "#agent/host/supervision/process-identity.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";
import type { ContainerVolumeRequest, StartCopy } from "#agent/ports/privileged.ts";
import { copyCommand, fileSystemCommand } from "#agent/privileged/volumes/commands.ts";

const PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const START_TIMEOUT_MS = 30_000;
const STOP = { everyMs: 10, timeoutMs: 15_000 };

/** Carries out a request as root, and returns its output. `control` is the copy's control directory. */
export type VolumeRoot = (request: ContainerVolumeRequest, control: string) => Promise<string>;

/** Uses the root helper if there is one. Otherwise the agent must be root, as for any container. */
export function volumeRootOf(privileged: Privileged | null): VolumeRoot {
  if (privileged !== null) return async (request) => (await privileged(request)).output ?? "";
  return async (request, control) => {
    if (request.to === "start") await start(request, dirname(control));
    else if (request.to === "stop") await stop(dirname(control));
    else
      return runTool(fileSystemCommand(request), { env: { PATH } }).then(
        ({ stdout }) => stdout,
        (error: unknown) => Promise.reject(new Error(toolErrorMessage(error))),
      );
    return "";
  };
}

async function start(request: StartCopy, directory: string): Promise<void> {
  const log = WorkloadPath.entry(join(directory, "output.log"));
  await log.remove();
  await using output = await log.open("append");
  const [program, ...args] = copyCommand(request, { uid: null, gid: 0 });
  const child = spawn(program, args, {
    cwd: directory,
    detached: true,
    stdio: ["ignore", "pipe", output.fd],
    env: childEnvironment("hosted", { PATH }),
  });
  child.unref();
  const signal = AbortSignal.timeout(START_TIMEOUT_MS);
  const isReady = Promise.race([
    once(child.stdout ?? child, "data", { signal }).then(() => true),
    once(child, "exit").then(() => false),
  ]).catch(() => false);
  const identity = identify(child.pid ?? 0);
  if (identity !== null) writePidFile(directory, identity);
  const hasStarted = await isReady;
  child.stdout?.destroy();
  if (!hasStarted)
    throw new Error(
      (await log.readText()).trim().split("\n").slice(-2).join("; ") ||
        "the volume's processes did not start",
    );
}

async function stop(directory: string): Promise<void> {
  const identity = await readOwnPidFile(directory);
  if (identity === null || !isAlive(identity)) return;
  for (const signal of ["SIGTERM", "SIGCONT"]) process.kill(identity.pid, signal);
  const deadlineMs = performance.now() + STOP.timeoutMs;
  while (isAlive(identity)) {
    if (performance.now() > deadlineMs) return void process.kill(-identity.pid, "SIGKILL");
    await sleep(STOP.everyMs);
  }
}
