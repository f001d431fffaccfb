import { Type } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { ImageDefinition, imageId, ImageName, ImageVersionNumber } from "#shared/model/images.ts";
import { IMAGE_VERSIONS_MAX, REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { usersOfImages } from "#shared/registry/queries/workload-references.ts";
import { IMAGES_SINCE } from "#shared/registry/records/image.ts";
import { ruleSince } from "./define-command.ts";
import { done, recordDeleted, recordSet, refuse } from "./result-types.ts";

const addImage = ruleSince(
  IMAGES_SINCE,
  { name: ImageName, version: ImageVersionNumber, definition: ImageDefinition },
  ({ images }, { name, version, definition }, { at, by }) => {
    const id = imageId(name, version);
    const existing = images.get(id);
    if (existing !== undefined)
      return canonicalJson(existing.definition) === canonicalJson(definition)
        ? done([])
        : refuse("change_refused", { what: `add the image ${id}`, reason: "that version already exists" });
    if (images.size >= IMAGE_VERSIONS_MAX)
      return refuse("limit_reached", { what: "image versions", limit: IMAGE_VERSIONS_MAX });
    images.set(id, { id, name, version, definition, by, createdAt: at });
    return done([recordSet("images", id)]);
  },
);

/** Removes all of the given versions, or none if one is in use. */
const removeImages = ruleSince(
  IMAGES_SINCE,
  { ids: Type.Array(Type.String({ maxLength: 64 }), { maxItems: IMAGE_VERSIONS_MAX }) },
  (state, command) => {
    const ids = [...new Set(command.ids)].filter((id) => state.images.has(id));
    const users = usersOfImages(state);
    const used = ids.find((id) => users.has(id));
    if (used !== undefined) {
      const reason = `it is used by ${users.get(used)?.slice(0, REFUSAL_NAMES_MAX).join(", ")}`;
      return refuse("change_refused", { what: `remove the image ${used}`, reason });
    }
    for (const id of ids) state.images.delete(id);
    return done(ids.map((id) => recordDeleted("images", id)));
  },
);

export const imageRules = { "image.add": addImage, "image.remove": removeImages };
