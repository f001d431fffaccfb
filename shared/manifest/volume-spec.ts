import type { VolumeSpec, VolumesSpec } from "#shared/contract/manifest-volumes.ts";
import type { DocumentPath } from "#shared/contract/check-document.ts";
import { parseSizeMib } from "#shared/lib/parse-size.ts";
import {
  GROWING_VOLUME_MIB,
  namedMountsIn,
  ownVolumesIn,
  ownVolumeUse,
  SCRATCH,
  type OwnVolume,
  type VolumeUse,
  type VolumeUses,
} from "#shared/model/volume-mounts.ts";
import { withFormerVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { volumeNamed } from "#shared/registry/queries/volumes.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { uncoveredPaths } from "#shared/instances/unbacked-volumes.ts";
import { hasVolumeRecords } from "#shared/registry/level-6/readers.ts";
import { invalid } from "./draft.ts";
import { formatSize, mibOf } from "./section.ts";

// Converts between the stored form of volumes and their descriptions.

const mapValues = <A, B>(map: Readonly<Record<string, A>>, convert: (value: A) => B): Record<string, B> =>
  Object.fromEntries(Object.entries(map).map(([key, value]) => [key, convert(value)]));

export function parseVolume({ size, grow = size === undefined, replicas }: VolumeSpec): OwnVolume {
  return {
    size: size === undefined ? GROWING_VOLUME_MIB : mibOf(size),
    ...(replicas === 1 && { replicas }),
    ...(grow && { grows: true }),
  };
}

export function describeVolume({ size, grows, replicas }: OwnVolume): VolumeSpec {
  const sizing =
    grows && size === GROWING_VOLUME_MIB ? {} : { size: formatSize(size), ...(grows && { grow: true }) };
  return { ...sizing, ...(replicas && { replicas }) };
}

function parseUse(spec: VolumesSpec[string]): VolumeUse {
  if (spec === SCRATCH) return SCRATCH;
  if (typeof spec !== "object") return parseSizeMib(spec) ?? { volume: String(spec) };
  if (!("volume" in spec)) return ownVolumeUse(parseVolume(spec));
  const { read_only: isReadOnly, ...mount } = spec;
  return { ...mount, ...(isReadOnly === true && { read_only: true }) };
}

function describeUse(use: VolumeUse): VolumesSpec[string] {
  if (typeof use !== "object") return use === SCRATCH ? use : formatSize(use);
  if ("size" in use) return describeVolume(use);
  return (use.read_only ?? use.subpath) ? use : use.volume;
}

export const parseVolumes = (volumes: VolumesSpec = {}): VolumeUses => mapValues(volumes, parseUse);
export const describeVolumes = (uses: VolumeUses): VolumesSpec => mapValues(uses, describeUse);

/** Throws if a description asks for less than a volume has. One that grows by itself may have outgrown its description. */
export function requireNoShrinking(path: DocumentPath, { size, grows }: OwnVolume, before: number): void {
  if (size < before && grows === undefined)
    throw invalid(path, `must be at least ${formatSize(before)}, since a volume only grows`);
}

interface VolumeContext {
  readonly view: { readonly registry: Pick<RegistryState, "level"> };
  readonly path: DocumentPath;
  readonly prunes?: boolean;
}

/**
 * Returns the volumes that a description lists, the former own ones that it omits unless it `prunes`, and an own one for
 * each of the `needed` paths that those do not cover.
 */
export function defineVolumes(
  { view, path, prunes = false }: VolumeContext,
  volumes: VolumesSpec | undefined,
  before: VolumeUses,
  needed: readonly string[],
): VolumeUses {
  const [listed, former] = [parseVolumes(volumes), ownVolumesIn(before)];
  for (const [mount, volume] of Object.entries(ownVolumesIn(listed)))
    requireNoShrinking([...path, "volumes", mount], volume, former[mount]?.size ?? 0);
  const kept = withFormerVolumes(listed, before, { prunes });
  // The previous rules level can store neither a volume that grows nor a scratch path.
  const isCurrent = hasVolumeRecords(view.registry);
  const unsized = isCurrent ? parseVolume({}) : { size: GROWING_VOLUME_MIB };
  return Object.fromEntries([
    ...Object.entries(kept).filter(([, use]) => isCurrent || use !== SCRATCH),
    ...uncoveredPaths(needed, kept).map((mount) => [mount, ownVolumeUse(former[mount] ?? unsized)] as const),
  ]);
}

export function requireVolumesExist(
  registry: Readonly<RegistryState>,
  path: DocumentPath,
  uses: VolumeUses,
): void {
  for (const { path: mount, volume } of namedMountsIn(uses))
    if (volumeNamed(registry, volume) === undefined)
      throw invalid(
        [...path, "volumes", mount],
        `the volume ${volume} does not exist; add it to the manifest's \`volumes\`, as in \`volumes: { ${volume}: {} }\``,
      );
}
