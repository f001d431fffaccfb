import { existsSync } from "node:fs";

import type { PrivilegedAnswer, VolumeOrder } from "#agent/ports/privileged.ts";
import { demandAllowedGroup, volumeCommand } from "#agent/privileged/volumes.ts";
import { runTool, whyFailed } from "./tool.ts";

const FOLDERS = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];
const ORDER_MS_MAX = 60_000;

/** Executes a volume request and returns the output of volume.sh. */
export type VolumeOrders = (order: VolumeOrder) => Promise<string>;

/** @param privileged The root helper, or null to run requests in this process, which must then be root. */
export function volumeOrders(
  privileged: ((order: VolumeOrder) => Promise<PrivilegedAnswer>) | null,
): VolumeOrders {
  return async (order) => {
    demandVolumes(order.group, privileged !== null);
    if (privileged !== null) return (await privileged(order)).output ?? "";
    const env = { PATH: FOLDERS.join(":"), LVM_SUPPRESS_FD_WARNINGS: "1" };
    const command = volumeCommand(order, { agent: { uid: 0, gid: 0 } });
    const { stdout } = await runTool(command, { env, timeout: ORDER_MS_MAX }).catch((error: unknown) => {
      throw new Error(whyFailed(error), { cause: error });
    });
    return stdout;
  };
}

/** Throws if this host cannot keep disks in the volume group, as far as an unprivileged check can determine. */
export function demandVolumes(group: string, isService: boolean): void {
  if (!FOLDERS.some((folder) => existsSync(`${folder}/lvm`)))
    throw new Error("volumes need LVM: apt-get install lvm2");
  if (isService) demandAllowedGroup(group);
  else if (process.getuid?.() !== 0)
    throw new Error("volumes need the package's service, or an agent that runs as root");
}
