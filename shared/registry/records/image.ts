import { Type, type Static } from "typebox";

import { ImageDefinition } from "#shared/model/images.ts";
import { Count, Id, Timestamp } from "./shared-field-schemas.ts";

/** One immutable version of an image. An instance names the version, so it runs the same release on every host. */
export const ImageVersion = Type.Object({
  /** `NAME+VERSION`. */
  id: Id,
  name: Id,
  version: Count,
  definition: ImageDefinition,
  by: Id,
  createdAt: Timestamp,
  /** Set if a manifest added the version, so that `expiredImageVersions` may select it. */
  expires: Type.Optional(Type.Literal(true)),
  /** The uid of the deployer that added the version. */
  deployer: Type.Optional(Count),
});
export type ImageVersion = Readonly<Static<typeof ImageVersion>>;

/** Reserves the number of a removed version for its definition. Backups, exports and manifests may still name it. */
export const RemovedImageVersion = Type.Object({
  /** `NAME+VERSION`. */
  id: Id,
  name: Id,
  version: Count,
  /** See `definitionDigest`. */
  digest: Id,
  removedAt: Timestamp,
});
export type RemovedImageVersion = Readonly<Static<typeof RemovedImageVersion>>;
