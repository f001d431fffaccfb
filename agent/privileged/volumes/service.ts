import { execFile } from "node:child_process";
import { basename, dirname } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import type { ContainerVolumeRequest, PrivilegedResponse, StartCopy } from "#agent/ports/privileged.ts";
import { checkDirectory } from "#agent/privileged/directory-ownership.ts";
import {
  fixedPath,
  serviceOf,
  volumeCopyArguments,
  volumeToolArguments,
} from "#agent/privileged/systemd-units.ts";
import { createStage } from "#agent/privileged/unit-bind-mount-staging.ts";
import { isActive, stateOf } from "#agent/privileged/unit-state.ts";
import { copyCommand, fileSystemCommand } from "./commands.ts";

const run = promisify(execFile);

/** A unit that is asked to stop waits a few seconds for its device's users. */
const STOP = { everyMs: 25, killAfterMs: 12_000, timeoutMs: 30_000 };

interface Agent {
  readonly uid: number;
  readonly gid: number;
}

export async function handleContainerVolume(
  request: ContainerVolumeRequest,
  agent: Agent,
): Promise<PrivilegedResponse> {
  const service = serviceOf(`volume-${request.name}`);
  if (request.to === "measure" || request.to === "grow")
    return { output: (await run("systemd-run", volumeToolArguments(fileSystemCommand(request)))).stdout };
  await (request.to === "start" ? start(service, request, agent) : stop(service));
  return {};
}

async function start(service: string, request: StartCopy, agent: Agent): Promise<void> {
  const directories = [request.control, dirname(request.file)].map((path) => checkDirectory({ path }, agent));
  using stage = await createStage({}, directories);
  const staged = { ...request, control: fixedPath(0), file: `${fixedPath(1)}/${basename(request.file)}` };
  await run("systemd-run", volumeCopyArguments(service, copyCommand(staged, agent), stage.path)).catch(
    async (error: unknown) => {
      await run("journalctl", ["--sync"], { timeout: 1000 }).catch(() => {});
      const { stdout } = await run("journalctl", [
        "--quiet",
        "--output=cat",
        "--lines=2",
        "--since=-1min",
        `_SYSTEMD_UNIT=${service}`,
      ]);
      throw stdout.trim() === "" ? error : new Error(stdout.trim().replaceAll("\n", "; "));
    },
  );
}

/** `systemctl stop` would be refused while the host shuts down. */
async function stop(service: string): Promise<void> {
  const signal = (...args: string[]) => run("systemctl", ["kill", ...args, service]).catch(() => undefined);
  const startMs = performance.now();
  for (let round = 0; isActive(await stateOf(service)); round += 1) {
    const waitedMs = performance.now() - startMs;
    if (waitedMs > STOP.timeoutMs) throw new Error("the volume's processes did not exit after SIGKILL");
    if (round === 0)
      await signal("--kill-who=main", "--signal=SIGTERM").then(() => signal("--signal=SIGCONT"));
    else if (waitedMs > STOP.killAfterMs) await signal("--signal=SIGKILL");
    await sleep(STOP.everyMs);
  }
}
