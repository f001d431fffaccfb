import { Type, type Static } from "typebox";

import { ImageDefinition, ImageName } from "#shared/model/images.ts";
import { SECRET_BYTES_MAX } from "#shared/model/instance-environment.ts";
import { describeReference, Reference } from "#shared/model/references.ts";
import { ImageSpec } from "./manifest-fields.ts";

export {
  filesOf,
  IMAGE_CHUNK_BYTES,
  IMAGE_FILE_FIELDS,
  IMAGE_REFERENCE,
  IMAGES_OPT_IN_FILE,
} from "#shared/model/images.ts";
export { SECRET_BYTES_MAX };

const Names = Type.Array(Type.String());

const Usage = Type.Object({
  /** The instances and scaling groups that run the image version, or get the secret at their next start. */
  used_by: Names,
  needed_by: Type.Optional(
    Type.Array(Reference, { description: "What needs it besides those in `used_by`. Since 0.6.0." }),
  ),
});
type Usage = Static<typeof Usage>;

export function toUsage(references: readonly Reference[] = []): Required<Usage> {
  return {
    used_by: references.flatMap(({ kind, name }) => (kind === "workload" ? name : [])),
    needed_by: references.filter(({ kind }) => kind !== "workload"),
  };
}

/** Names everything that needs an image version or a secret. */
export function usersOf({ used_by, needed_by = [] }: Usage): string[] {
  return [...used_by, ...needed_by.map(describeReference)];
}

export const Image = Type.Object({
  /** `NAME+VERSION`. */
  id: Type.String(),
  name: Type.String(),
  version: Type.Integer(),
  ...ImageDefinition.properties,
  by: Type.String(),
  created_at_ms: Type.Integer(),
  ...Usage.properties,
});
export type Image = Static<typeof Image>;

/** An offset beyond the end of any file. A download from there only shows whether a host has the file. */
export const PROBE_OFFSET = Number.MAX_SAFE_INTEGER;

export const ImageList = Type.Object({
  images: Type.Array(Image),
  /** The images that hosts define in their own settings. */
  host_images: Type.Array(Type.Object({ name: Type.String(), kind: Type.String(), hosts: Names })),
  /** The hosts that are up and run no images from the registry, because root has not allowed them. */
  refusing_hosts: Names,
  /** The CPU architecture of most hosts that run containers, such as `amd64`. */
  architecture: Type.Optional(Type.String()),
});
export type ImageList = Static<typeof ImageList>;

export const NewImage = Type.Object(
  { name: ImageName, ...ImageSpec.properties },
  { additionalProperties: false },
);
export const RemovedImages = Type.Object({ removed: Names });
export const StoredChunk = Type.Object({
  complete: Type.Boolean({ description: "Whether the cluster has the whole file. If so, send no more." }),
});

export const Secret = Type.Object({
  name: Type.String(),
  by: Type.String(),
  changed_at_ms: Type.Integer(),
  ...Usage.properties,
});
export type Secret = Static<typeof Secret>;
export const SecretList = Type.Object({ secrets: Type.Array(Secret) });

export const SecretValue = Type.Object(
  {
    secret: Type.String({
      minLength: 1,
      description: `The value, of at most ${SECRET_BYTES_MAX / 1024} KiB. It can never be read back.`,
    }),
    encoding: Type.Optional(Type.Enum(["utf8", "base64"], { description: "Default: utf8." })),
  },
  { additionalProperties: false },
);
