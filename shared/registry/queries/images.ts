import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";
import type { ImageDefinition } from "#shared/model/images.ts";
import { fnv1a64 } from "#shared/registry/fnv-hash.ts";
import type { ImageVersion } from "#shared/registry/records/image.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<RegistryState, "images">;

/** Returns all image versions by name, oldest first. */
export function allImageVersions({ images }: State): readonly ImageVersion[] {
  return [...images.values()].toSorted((a, b) => byText(a.name, b.name) || a.version - b.version);
}

export function versionsOfImage({ images }: State, name: string): readonly ImageVersion[] {
  return [...images.values()].filter((one) => one.name === name).toSorted((a, b) => a.version - b.version);
}

/** Finds `NAME+VERSION`, or the newest version of `NAME`. */
export function findImageVersion(state: State, text: string): ImageVersion | undefined {
  return state.images.get(text) ?? versionsOfImage(state, text).at(-1);
}

export function definitionDigest(definition: ImageDefinition): string {
  return fnv1a64(canonicalJson(definition));
}

/** Returns the number for an image's next version: an unused one, unless it restores a removed newer version. */
export function nextImageVersion(
  state: Pick<RegistryState, "images" | "removedImages">,
  name: string,
  definition: ImageDefinition,
): number {
  const newest = versionsOfImage(state, name).at(-1)?.version ?? 0;
  const removed = [...state.removedImages.values()]
    .filter((one) => one.name === name && one.version > newest)
    .toSorted((a, b) => b.version - a.version);
  const digest = definitionDigest(definition);
  return removed.find((one) => one.digest === digest)?.version ?? (removed[0]?.version ?? newest) + 1;
}

/** Whether a definition describes a stored version. It may add the `VOLUME`s, which were not always read from archives. */
export function isSameImage(stored: ImageDefinition, definition: ImageDefinition): boolean {
  const { volumes: _added, ...others } = definition;
  return [definition, others].some((one) => canonicalJson(one) === canonicalJson(stored));
}
