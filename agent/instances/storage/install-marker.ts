import { join } from "node:path";

import { Type, type Static } from "typebox";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { INSTANCE_FIELDS, type Instance } from "#shared/registry/records/instance.ts";

/** Marker file with the disks' installation number (see `Instance`), one line per created disk, and a `Layout`. */
export const INSTALL_MARKER = "installed";

/** What a final backup must know about the disks after the instance's record has changed. */
const Layout = Type.Object({
  system: Type.Optional(INSTANCE_FIELDS.system),
  disks: INSTANCE_FIELDS.disks,
  /** Set from a final backup until the disks are next made to match the record, which precedes any start. */
  isBackedUp: Type.Optional(Type.Literal(true)),
});
type Layout = Static<typeof Layout>;
const layoutValidator = lazyValidator(Layout);

export interface InstallMarker {
  readonly installed: number;
  readonly disks: ReadonlySet<string>;
  /** Absent if an agent before 0.7 wrote the marker. */
  readonly layout?: Layout;
}

export async function readMarker(directory: string): Promise<InstallMarker | null> {
  const text = await new WorkloadPath(directory)
    .below(INSTALL_MARKER)
    .readText()
    .catch(() => null);
  if (text === null) return null;
  const [installed, ...lines] = text.trimEnd().split("\n");
  const layout = lines.at(-1)?.startsWith("{") ? tryParseJson(lines.pop() ?? "") : null;
  return {
    installed: Number(installed),
    disks: new Set(lines),
    ...(layoutValidator.Check(layout) && { layout }),
  };
}

export async function writeMarker(
  directory: string,
  {
    disks,
    installed,
    system: image,
  }: Pick<Instance, "disks" | "installed"> & Partial<Pick<Instance, "system">>,
  before: InstallMarker | null,
): Promise<void> {
  const marker = {
    installed: Math.max(before?.installed ?? 0, installed),
    disks: new Set(disks.map(({ uuid }) => uuid)),
    ...(disks.length > 0 && { layout: { ...(image !== undefined && { system: image }), disks: [...disks] } }),
  };
  if (before === null || textOf(before) !== textOf(marker)) await storeMarker(directory, marker);
}

export function storeMarker(directory: string, marker: InstallMarker): Promise<void> {
  return writeFileAtomic(join(directory, INSTALL_MARKER), textOf(marker), 0o600);
}

function textOf({ installed, disks, layout }: InstallMarker): string {
  const lines = [installed, ...disks, ...(layout === undefined ? [] : [canonicalJson(layout)])];
  return lines.map((line) => `${line}\n`).join("");
}
