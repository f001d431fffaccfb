import { access, constants } from "node:fs/promises";

import { findRuntimes } from "#agent/programs/containers.ts";
import { demandRunnable } from "#agent/programs/definitions.ts";
import { findQemu, whyEmulated } from "#agent/programs/qemu.ts";
import { demandVolumes, volumeOrders } from "#agent/programs/volumes.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { isUnder } from "#shared/lib/paths.ts";

import { say } from "./terminal.ts";

/** The fields of a `systems` entry that the config check reads. */
export interface SystemFiles {
  readonly name?: string;
  readonly kind?: string;
  readonly command?: unknown;
  readonly image?: string;
  readonly definition?: string;
  readonly kernel?: string;
  readonly initrd?: string;
}

/** Directories that systemd's sandbox hides from the agent's service. A VM's unit hides additional ones. */
const HIDDEN = ["/home", "/root", "/tmp", "/var/tmp"];
const HIDDEN_FROM_MACHINES = [...HIDDEN, "/etc/muster", "/var/lib/muster", "/run"];

/**
 * Returns the missing prerequisites, each with its fix, for the VMs and containers that this host offers. Lack of
 * hardware acceleration only prints a notice.
 */
export async function lackedByGuests(
  systems: readonly SystemFiles[],
  isService: boolean,
): Promise<readonly string[]> {
  const guests = systems.filter(
    ({ kind, image, definition, kernel }) => kind === "vm" || (image ?? definition ?? kernel) !== undefined,
  );
  const lacked: string[] = [];
  const note = (error: unknown): void => void lacked.push((error as Error).message);
  if (guests.some(({ command }) => Array.isArray(command))) await findRuntimes(isService).catch(note);
  if (guests.some(({ command }) => !Array.isArray(command))) {
    await findQemu().catch(note);
    const slow = await whyEmulated(isService);
    if (slow !== null) say(`virtual machines are emulated, and many times slower: ${slow}`);
  }
  for (const { name = "", definition } of guests)
    if (definition !== undefined)
      await demandRunnable(definition.replace(/\/$/, ""), isService, name).catch(note);
  for (const system of guests)
    for (const key of ["image", "kernel", "initrd"] as const) {
      const path = system[key];
      if (path?.startsWith("/") !== true) continue;
      const fault = await access(path, constants.R_OK).then(() => null, errorCode);
      const hidden = (key === "image" ? HIDDEN : HIDDEN_FROM_MACHINES).find((folder) =>
        isUnder(path, folder),
      );
      if (fault !== null) lacked.push(`the ${key} of ${system.name}, ${path}, cannot be read (${fault})`);
      else if (isService && hidden !== undefined)
        lacked.push(`the service does not see the ${key} of ${system.name} in ${hidden}: move it to /srv`);
    }
  return lacked;
}

/** Returns the missing prerequisites for disks in the configured LVM volume group. Only root can query LVM. */
export async function lackedByVolumes(
  group: string | undefined,
  isService: boolean,
): Promise<readonly string[]> {
  if (group === undefined) return [];
  try {
    demandVolumes(group, isService);
    if (process.getuid?.() === 0) await volumeOrders(null)({ do: "volume", to: "room", group });
    else say(`only root can check the volume group ${group}`);
    return [];
  } catch (error) {
    return [(error as Error).message.replaceAll(/\s*\n\s*/g, ": ")];
  }
}
