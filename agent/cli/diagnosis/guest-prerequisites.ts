import { access, constants } from "node:fs/promises";

import { printLine } from "#agent/cli/output/terminal-output.ts";
import { hasNetworkTools } from "#agent/host/programs/network-tools.ts";
import { findRuntimes } from "#agent/host/programs/container-runtimes.ts";
import { requireVolumeSupport, createVolumeRequester } from "#agent/host/programs/lvm-requests.ts";
import { requireRunnableDefinition } from "#agent/host/programs/os-definition-checks.ts";
import { findQemu, whyEmulated } from "#agent/host/programs/qemu-detection.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** The fields that the config check reads from an entry of the agent's `images` setting. */
export interface ImagePaths {
  readonly name?: string;
  readonly kind?: string;
  readonly command?: unknown;
  readonly image?: string;
  readonly definition?: string;
  readonly kernel?: string;
  readonly initrd?: string;
}

/** Directories that systemd's sandbox hides from the agent's service. A VM's unit hides additional ones. */
const HIDDEN_FROM_SERVICE = ["/home", "/root", "/tmp", "/var/tmp"];
const HIDDEN_FROM_VMS = [...HIDDEN_FROM_SERVICE, "/etc/muster", "/var/lib/muster", "/run"];

/**
 * Returns the missing prerequisites, each with its fix, for the VMs and containers that this host offers. Lack of
 * hardware acceleration only prints a notice.
 */
export async function checkGuestPrerequisites(
  images: readonly ImagePaths[],
  isService: boolean,
): Promise<readonly string[]> {
  const guests = images.filter(
    ({ kind, image, definition, kernel }) => kind === "vm" || (image ?? definition ?? kernel) !== undefined,
  );
  const problems: string[] = [];
  const note = (error: unknown): void => void problems.push(errorMessage(error));
  const isContainer = ({ kind, command }: ImagePaths): boolean =>
    kind === "container" || Array.isArray(command);
  if (guests.some(isContainer)) await findRuntimes(isService).catch(note);
  if (guests.some(isContainer) && !hasNetworkTools())
    printLine(
      "containers cannot run here, except with `host_network`; run `apt-get install nftables iproute2`",
    );
  if (!guests.every(isContainer)) {
    await findQemu().catch(note);
    const slow = await whyEmulated(isService);
    if (slow !== null) printLine(`VMs will use software emulation, which is much slower: ${slow}`);
  }
  for (const { name = "", definition } of guests)
    if (definition !== undefined)
      await requireRunnableDefinition(definition.replace(/\/$/, ""), isService, name).catch(note);
  for (const image of guests)
    for (const key of ["image", "kernel", "initrd"] as const) {
      const path = image[key];
      if (path?.startsWith("/") !== true) continue;
      const code = await access(path, constants.R_OK).then(() => null, errorCode);
      const hidden = (key === "image" ? HIDDEN_FROM_SERVICE : HIDDEN_FROM_VMS).find((directory) =>
        isUnder(path, directory),
      );
      if (code !== null) problems.push(`the ${key} of ${image.name}, ${path}, cannot be read (${code})`);
      else if (isService && hidden !== undefined)
        problems.push(
          `the systemd service cannot access the ${key} of ${image.name} in ${hidden}; move the ${key} to /srv`,
        );
    }
  return problems;
}

/** Returns the missing prerequisites for disks in the configured LVM volume group. Only root can query LVM. */
export async function checkVolumePrerequisites(
  group: string | undefined,
  isService: boolean,
): Promise<readonly string[]> {
  if (group === undefined) return [];
  try {
    requireVolumeSupport(group, isService);
    if (process.getuid?.() === 0) await createVolumeRequester(null)({ do: "volume", to: "room", group });
    else printLine(`only root can check the volume group ${group}; rerun as root to include this check`);
    return [];
  } catch (error) {
    return [errorMessage(error).replaceAll(/\s*\n\s*/g, ": ")];
  }
}
