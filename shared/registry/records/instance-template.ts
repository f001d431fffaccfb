import { Type, type Static } from "typebox";

import { INSTANCE_DISKS_MAX, INSTANCE_MIB_MAX } from "#shared/registry/limits.ts";
import { INSTANCE_FIELDS, GatedEnvironment, GatedInstanceKind } from "./instance.ts";

/** Template for the instances of elastic nodes; see `Instance` for the fields. */
export const NodeTemplate = Type.Object({
  kind: GatedInstanceKind,
  system: INSTANCE_FIELDS.system,
  memory: INSTANCE_FIELDS.memory,
  vcpus: INSTANCE_FIELDS.vcpus,
  params: INSTANCE_FIELDS.params,
  /** Since level 4: no profile has variables before. */
  env: Type.Optional(GatedEnvironment),
  /** Sizes of an elastic node's disks, in MiB. */
  disks: Type.Array(Type.Integer({ minimum: 1, maximum: INSTANCE_MIB_MAX }), {
    maxItems: INSTANCE_DISKS_MAX,
  }),
  disk_template: Type.Enum(["diskless", "file", "sharedfile"]),
});
export type NodeTemplate = Readonly<Static<typeof NodeTemplate>>;
