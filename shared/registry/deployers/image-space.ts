import type { Refusal } from "#shared/errors/kinds.ts";
import { formatBytes } from "#shared/lib/human-readable-format.ts";
import { DEPLOYER_IMAGES_MB_DEFAULT, filesOf } from "#shared/model/images.ts";
import { CLUSTER_SCOPE, settingId } from "#shared/registry/queries/settings.ts";
import type { ImageVersion } from "#shared/registry/records/image.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// The space that each deployer's images may take. Only hosts know the sizes of files, so the API enforces it.

type State = Readonly<RegistryState>;
/** The sizes of image files in bytes, by checksum. */
export type FileSizes = ReadonlyMap<string, number>;

const IMAGE_SPACE_SETTING = "deployer_images_mb";

function limitBytesOf(state: State): number {
  const setting = state.settings.get(settingId({ scope: CLUSTER_SCOPE, key: IMAGE_SPACE_SETTING }));
  return Number(setting?.value ?? DEPLOYER_IMAGES_MB_DEFAULT) * 2 ** 20;
}

/** Returns the versions that deployers have added, by their uid. */
export function versionsByDeployer(state: State): ReadonlyMap<number | undefined, readonly ImageVersion[]> {
  const added = state.images.values().filter(({ deployer }) => deployer !== undefined);
  return Map.groupBy(added, ({ deployer }) => deployer);
}

/** Returns the checksums of these versions' files. One that several share counts once. */
export function checksumsOf(versions: readonly ImageVersion[] = []): ReadonlySet<string> {
  return new Set(versions.flatMap(({ definition }) => filesOf(definition)).map(({ checksum }) => checksum));
}

/** Refuses a deployer files of these sizes, if they are too large together. */
export function refuseImageSpace(state: State, sizes: FileSizes): Refusal | null {
  const [bytes, limit] = [sizes.values().reduce((sum, one) => sum + one, 0), limitBytesOf(state)];
  if (bytes <= limit) return null;
  const action = `store ${formatBytes(bytes)} of images, which is more than ${formatBytes(limit)}`;
  const remedy = `only an administrator can raise that limit, with the setting ${IMAGE_SPACE_SETTING}, or remove old versions`;
  return { kind: "forbidden", facts: { needs: `${action}: ${remedy}` } };
}

/** Selects the first of the `spare` versions that must go, so that each deployer has space for one like its largest. */
export function versionsOverImageSpace(
  state: State,
  spare: readonly ImageVersion[],
  sizes: FileSizes,
): ImageVersion[] {
  const bytesOf = (versions: readonly ImageVersion[]): number =>
    checksumsOf(versions)
      .values()
      .reduce((sum, checksum) => sum + (sizes.get(checksum) ?? 0), 0);
  return [...versionsByDeployer(state)].flatMap(([uid, versions]) => {
    const allowed = limitBytesOf(state) - Math.max(...versions.map((one) => bytesOf([one])));
    const kept = new Set(versions);
    return spare.filter((one) => one.deployer === uid && bytesOf([...kept]) > allowed && kept.delete(one));
  });
}
