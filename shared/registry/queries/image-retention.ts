import { versionsOverImageSpace, type FileSizes } from "#shared/registry/deployers/image-space.ts";
import { IMAGE_VERSIONS_MAX } from "#shared/registry/limits.ts";
import type { ImageVersion } from "#shared/registry/records/image.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Reference } from "#shared/model/references.ts";
import { allImageVersions } from "./images.ts";
import { CLUSTER_SCOPE, settingId } from "./settings.ts";
import type { SettingValue } from "#shared/model/settings.ts";
import { keepsImageVersions } from "#shared/registry/level-6/readers.ts";

type State = Readonly<RegistryState>;

export const IMAGE_RETENTION_SETTING = "image_retention";
/** How many unused versions of each image stay, of those that a manifest added. */
export const UNUSED_VERSIONS_KEPT = 10;
/** Above this many versions, fewer unused ones stay, so that no release reaches the limit. */
export const CROWDED_VERSIONS = IMAGE_VERSIONS_MAX - 256;

/** Whether old versions are removed under a value of the setting. */
export function removesImageVersions(state: State, value: SettingValue | undefined): boolean {
  return value === "on" || (value !== "off" && !keepsImageVersions(state));
}

export function hasImageRetention(state: State): boolean {
  const setting = state.settings.get(settingId({ scope: CLUSTER_SCOPE, key: IMAGE_RETENTION_SETTING }));
  return removesImageVersions(state, setting?.value);
}

/**
 * Selects the versions to remove, among those that a manifest added. An image's newest version always stays.
 *
 * A version that only a release history needs counts as unused, but stays unless the registry is crowded, or its
 * deployer's space is.
 *
 * @param references What needs each version.
 * @param backedUp The versions that backups name.
 * @param sizes The sizes of the files of deployers' versions.
 */
export function expiredImageVersions(
  state: State,
  references: ReadonlyMap<string, readonly Reference[]>,
  backedUp: ReadonlySet<string> = new Set(),
  sizes: FileSizes = new Map(),
): string[] {
  const images = [...Map.groupBy(allImageVersions(state), ({ name }) => name).values()];
  const isUsed = (id: string): boolean => references.get(id)?.some(({ kind }) => kind !== "history") === true;
  const [expired, spare]: [ImageVersion[], ImageVersion[]] = [[], []];
  for (const versions of images) {
    const unused = versions.filter(({ id, expires }) => expires && !isUsed(id)).toReversed();
    for (const [age, one] of unused.entries())
      if (one !== versions.at(-1) && !backedUp.has(one.id))
        (age < UNUSED_VERSIONS_KEPT || references.has(one.id) ? spare : expired).push(one);
  }
  const excess = Math.max(0, state.images.size - expired.length - CROWDED_VERSIONS);
  const oldestSpare = spare.toSorted(
    (a, b) =>
      Number(references.has(a.id)) - Number(references.has(b.id)) ||
      a.createdAt - b.createdAt ||
      a.version - b.version,
  );
  const overSpace = versionsOverImageSpace(state, [...expired, ...oldestSpare], sizes);
  return [...new Set([...expired, ...oldestSpare.slice(0, excess), ...overSpace])].map(({ id }) => id);
}
