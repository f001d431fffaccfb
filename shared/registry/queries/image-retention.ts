import { IMAGE_VERSIONS_MAX } from "#shared/registry/limits.ts";
import type { ImageVersion } from "#shared/registry/records/image.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";
import { allImageVersions } from "./images.ts";
import { CLUSTER_SCOPE, settingId } from "./settings.ts";

type State = Readonly<RegistryState>;

export const IMAGE_RETENTION_SETTING = "image_retention";
/** How many unused versions of each image stay, of those that a manifest added. */
export const UNUSED_VERSIONS_KEPT = 10;
/** Above this many versions, fewer unused ones stay, so that no release reaches the limit. */
export const CROWDED_VERSIONS = IMAGE_VERSIONS_MAX - 256;

/** Returns whether old versions are removed. `undecided` is off: the cluster is older than the setting, and has not set it. */
export function imageRetentionOf({ level, settings, cluster }: State): "on" | "off" | "undecided" {
  if (level < SINCE.imageRetention) return "off";
  const value = settings.get(settingId({ scope: CLUSTER_SCOPE, key: IMAGE_RETENTION_SETTING }))?.value;
  if (value === "on" || value === "off") return value;
  return cluster?.predatesImageRetention ? "undecided" : "on";
}

/**
 * Selects the versions to remove, among those that a manifest added. An image's newest version always stays.
 *
 * @param used The versions that anything in the cluster needs, which do not count as unused.
 * @param backedUp The versions that backups name.
 */
export function expiredImageVersions(
  state: State,
  used: { has(id: string): boolean },
  backedUp: ReadonlySet<string> = new Set(),
): string[] {
  const images = [...Map.groupBy(allImageVersions(state), ({ name }) => name).values()];
  const [expired, spare]: [ImageVersion[], ImageVersion[]] = [[], []];
  for (const versions of images) {
    const unused = versions.filter(({ id, expires }) => expires && !used.has(id)).toReversed();
    for (const [age, one] of unused.entries())
      if (one !== versions.at(-1) && !backedUp.has(one.id))
        (age < UNUSED_VERSIONS_KEPT ? spare : expired).push(one);
  }
  const excess = Math.max(0, state.images.size - expired.length - CROWDED_VERSIONS);
  const oldestSpare = spare.toSorted((a, b) => a.createdAt - b.createdAt || a.version - b.version);
  return [...expired, ...oldestSpare.slice(0, excess)].map(({ id }) => id);
}
