import { existsSync } from "node:fs";

import type { PrivilegedResponse, VolumeRequest } from "#agent/ports/privileged.ts";
import { requireAllowedGroup, volumeCommand } from "#agent/privileged/lvm-volumes.ts";
import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";

const SEARCH_PATH = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];
const REQUEST_TIMEOUT_MS = 60_000;

/** Executes an LVM volume request and returns the output of volume.sh. */
export type VolumeRequester = (request: VolumeRequest) => Promise<string>;

/** @param privileged The root helper, or null to run requests in this process, which must then be root. */
export function createVolumeRequester(
  privileged: ((request: VolumeRequest) => Promise<PrivilegedResponse>) | null,
): VolumeRequester {
  return async (request) => {
    requireVolumeSupport(request.group, privileged !== null);
    if (privileged !== null) return (await privileged(request)).output ?? "";
    const env = { PATH: SEARCH_PATH.join(":"), LVM_SUPPRESS_FD_WARNINGS: "1" };
    const command = volumeCommand(request, { agent: { uid: 0, gid: 0 } });
    const { stdout } = await runTool(command, { env, timeout: REQUEST_TIMEOUT_MS }).catch(
      (error: unknown) => {
        throw new Error(toolErrorMessage(error), { cause: error });
      },
    );
    return stdout;
  };
}

/** Throws if this host cannot keep disks in the volume group, as far as an unprivileged check can determine. */
export function requireVolumeSupport(group: string, hasRootHelper: boolean): void {
  if (!SEARCH_PATH.some((directory) => existsSync(`${directory}/lvm`)))
    throw new Error("volumes need LVM; run `apt-get install lvm2`");
  if (hasRootHelper) requireAllowedGroup(group);
  else if (process.getuid?.() !== 0)
    throw new Error("volumes need an agent that runs as the packaged systemd service or as root");
}
