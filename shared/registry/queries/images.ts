import { byText } from "#shared/lib/canonical-json.ts";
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
