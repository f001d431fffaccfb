import { Type, type Static } from "typebox";

import { pickFields } from "#shared/lib/pick-fields.ts";
import { fieldsWith } from "#shared/model/instance-fields.ts";
import { InstanceSpec } from "./manifest-fields.ts";
import { INSTANCE_FIELDS, INSTANCE_OPTIONS } from "#shared/registry/records/instance.ts";
import { ContainerFiles } from "#shared/model/container-mounts.ts";

/** The fields of a spec that an export or a backup stores beside the disks. Fields from a later version are ignored. */
export const SavedSettings = Type.Object({
  ...pickFields(InstanceSpec.properties, fieldsWith("exported", "files")),
  entrypoint: INSTANCE_OPTIONS.entrypoint,
  env: INSTANCE_OPTIONS.env,
  params: Type.Optional(INSTANCE_FIELDS.params),
  files: Type.Optional(ContainerFiles),
});
export type SavedSettings = Static<typeof SavedSettings>;
