import { Type } from "typebox";

import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";
import { ImageDefinition, imageId, ImageName, ImageVersionNumber } from "#shared/model/images.ts";
import {
  IMAGE_VERSIONS_MAX,
  REFUSAL_NAMES_MAX,
  REMOVED_IMAGE_VERSIONS_MAX,
} from "#shared/registry/limits.ts";
import { usersOfImages } from "#shared/registry/queries/workload-references.ts";
import type { ImageVersion, RemovedImageVersion } from "#shared/registry/records/image.ts";
import { definitionDigest, isSameImage } from "#shared/registry/queries/images.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rule } from "./define-command.ts";
import { done, recordDeleted, recordSet, refuse, type Touched } from "./result-types.ts";

const addImage = rule(
  {
    name: ImageName,
    version: ImageVersionNumber,
    definition: ImageDefinition,
    expires: Type.Optional(Type.Literal(true)),
  },
  ({ images, removedImages, users }, { name, version, definition, expires }, { at, by }) => {
    const id = imageId(name, version);
    const existing = images.get(id);
    const user = users.get(by);
    if (existing !== undefined) {
      if (!isSameImage(existing.definition, definition))
        return refuse("change_refused", {
          what: `add the image ${id}`,
          reason: "that version already exists",
        });
      // A version that is also added by hand stays.
      const { expires: _didExpire, ...lasting } = existing;
      // Others may run the version, so a deployer does not give it `VOLUME`s.
      const next = { ...(expires ? existing : lasting), ...(user?.role !== "deployer" && { definition }) };
      if (canonicalJson(next) === canonicalJson(existing)) return done([]);
      images.set(id, next);
      return done([recordSet("images", id)]);
    }
    const removed = removedImages.get(id);
    if (removed !== undefined && removed.digest !== definitionDigest(definition)) {
      const reason = "a removed version with other contents had that number; choose another number";
      return refuse("change_refused", { what: `add the image ${id}`, reason });
    }
    if (images.size >= IMAGE_VERSIONS_MAX)
      return refuse("limit_reached", { what: "image versions", limit: IMAGE_VERSIONS_MAX });
    const marks = { ...(expires && { expires }), ...(user?.role === "deployer" && { deployer: user.uid }) };
    images.set(id, { id, name, version, definition, by, createdAt: at, ...marks });
    const restored = removedImages.delete(id) ? [recordDeleted("removedImages", id)] : [];
    return done([recordSet("images", id), ...restored]);
  },
);

/** Removes all of the given versions, or none if one is in use. */
const removeImages = rule(
  { ids: Type.Array(Type.String({ maxLength: 64 }), { maxItems: IMAGE_VERSIONS_MAX }) },
  (state, command) => {
    const ids = [...new Set(command.ids)].filter((id) => state.images.has(id));
    const users = usersOfImages(state);
    const used = ids.find((id) => users.has(id));
    if (used !== undefined) {
      const reason = `it is used by ${users.get(used)?.slice(0, REFUSAL_NAMES_MAX).join(", ")}`;
      return refuse("change_refused", { what: `remove the image ${used}`, reason });
    }
    const versions = ids.flatMap((id) => state.images.get(id) ?? []);
    for (const id of ids) state.images.delete(id);
    const reserved = reserveNumbers(state, versions);
    return done([...ids.map((id) => recordDeleted("images", id)), ...reserved]);
  },
);

/** Records removed versions. Over the limit, the oldest records are dropped, and each image's highest number last. */
function reserveNumbers(
  { images, removedImages, at }: RegistryState,
  versions: readonly ImageVersion[],
): Touched[] {
  for (const { id, name, version, definition } of versions)
    removedImages.set(id, { id, name, version, digest: definitionDigest(definition), removedAt: at });
  const highest = new Map<string, number>();
  for (const { name, version } of [...images.values(), ...removedImages.values()])
    highest.set(name, Math.max(version, highest.get(name) ?? 0));
  const rank = ({ name, version }: RemovedImageVersion): number => Number(highest.get(name) === version);
  const dropped = [...removedImages.values()]
    .toSorted((a, b) => rank(b) - rank(a) || b.removedAt - a.removedAt || byText(a.id, b.id))
    .slice(REMOVED_IMAGE_VERSIONS_MAX);
  for (const { id } of dropped) removedImages.delete(id);
  return [
    ...versions.map(({ id }) => recordSet("removedImages", id)),
    ...dropped.map(({ id }) => recordDeleted("removedImages", id)),
  ];
}

export const imageRules = { "image.add": addImage, "image.remove": removeImages };
