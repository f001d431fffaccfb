import { join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** Marker file with the disks' installation number (see `Instance`), then one line per created disk. */
export const INSTALL_MARKER = "installed";

export interface InstallMarker {
  readonly installed: number;
  readonly disks: ReadonlySet<string>;
}

export async function readMarker(directory: string): Promise<InstallMarker | null> {
  const text = await new WorkloadPath(directory)
    .below(INSTALL_MARKER)
    .readText()
    .catch(() => null);
  if (text === null) return null;
  const [installed, ...disks] = text.trimEnd().split("\n");
  return { installed: Number(installed), disks: new Set(disks) };
}

export async function writeMarker(
  directory: string,
  { disks, installed }: Pick<Instance, "disks" | "installed">,
  before: InstallMarker | null,
): Promise<void> {
  const newest = Math.max(before?.installed ?? 0, installed);
  const isSame =
    before?.installed === newest &&
    before.disks.size === disks.length &&
    disks.every(({ uuid }) => before.disks.has(uuid));
  if (isSame) return;
  const lines = [newest, ...disks.map(({ uuid }) => uuid)];
  await writeFileAtomic(join(directory, INSTALL_MARKER), lines.map((line) => `${line}\n`).join(""), 0o600);
}
