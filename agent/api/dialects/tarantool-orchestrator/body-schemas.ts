import { Type } from "typebox";

import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import {
  APPLICATION_CHARS_MAX,
  BUCKETS_MAX,
  SET_NAME,
  ZONE_NAME_CHARS_MAX,
} from "#shared/registry/limits.ts";
import { RebalancerOptions, ShardingFields } from "#shared/model/sharding.ts";

// Orchestrator API request bodies. Unknown fields are ignored, so a node can be sent back as it was read.

export const ZoneBody = Type.Object({ name: Type.String({ minLength: 1, maxLength: ZONE_NAME_CHARS_MAX }) });

/** Zone weights are validated outside the schema, because they have their own error code. */
export const WeightsBody = Type.Object({ weights: Type.Unknown() });

const Uuid = Type.String({ minLength: 1, maxLength: 128 });
const Uri = Type.String({ minLength: 1, maxLength: 512 });
/** Database credentials, as `login:password`. */
const Login = Type.String({ maxLength: 2 * PASSWORD_CHARS_MAX });
const Cfg = Type.Record(Type.String(), Type.Unknown());

export const RegisterBody = Type.Object({
  zone_id: Type.Integer(),
  uuid: Uuid,
  uri: Uri,
  user: Type.Optional(Login),
  repl_user: Type.Optional(Login),
  cfg: Type.Optional(Cfg),
});

/** A node update. Orchestrator API reference: "Pass only those parameters that need to be updated." */
export const UpdateBody = Type.Object({
  zone_id: Type.Optional(Type.Integer()),
  uri: Type.Optional(Uri),
  user: Type.Optional(Login),
  repl_user: Type.Optional(Login),
  cfg: Type.Optional(Cfg),
});

const Role = { master: Type.Optional(Type.Boolean()), off: Type.Optional(Type.Boolean()) };
const ReplicaSetNodes = Type.Array(Type.Object({ uuid: Uuid, ...Role }), { maxItems: 1024 });

/** All fields but `replicaset` are Muster extensions. `promise` is the durability mode. */
const WholeSet = {
  replicaset: ReplicaSetNodes,
  promise: Type.Optional(Type.Union([Type.Literal("fast"), Type.Literal("safe")])),
  name: Type.Optional(Type.String({ pattern: SET_NAME })),
  ...ShardingFields,
};
export const NewReplicaSetBody = Type.Object({ uuid: Type.Optional(Uuid), ...WholeSet });
export const ReplicaSetBody = Type.Object(WholeSet);

/** Identifies a node by UUID or as `HOSTNAME:INSTANCE_NAME`. The UUID takes precedence. */
const Instance = { instance_uuid: Type.Optional(Uuid), hostname_name: Type.Optional(Uri) };
export const PrimaryBody = Type.Object(Instance);
export const MemberBody = Type.Object({ ...Instance, ...Role });

export const RouterBody = Type.Object({ uuid: Uuid });

/** The API reference defines no body for the sharding request, so every field has a default. */
export const ShardingBody = Type.Union([
  Type.Null(),
  Type.Object({
    bucket_count: Type.Optional(Type.Integer({ minimum: 1, maximum: BUCKETS_MAX })),
    /** Deletes existing data that was sharded with a different bucket count. */
    force: Type.Optional(Type.Boolean()),
    ...RebalancerOptions.properties,
    sharding: Type.Optional(
      Type.Record(Type.String(), Type.Object({ weight: ShardingFields.weight }), {
        description: "Weights by replica set UUID, as in vshard's configuration.",
      }),
    ),
    application: Type.Optional(
      Type.String({
        maxLength: APPLICATION_CHARS_MAX,
        description: "Lua source for all storages and routers. An empty text removes it.",
      }),
    ),
  }),
]);
/** Narrows the sharding configuration to what one storage or router accepts. */
export const ShardingQuery = Type.Object({
  role: Type.Optional(Type.Enum(["storage", "router"])),
  uuid: Type.Optional(Uuid),
  version: Type.Optional(Type.String()),
});

export const ReplicaSetPath = Type.Object({ replicaset: Type.String() });
export const VersionPath = Type.Object({ version: Type.String() });
export const ZonePath = Type.Object({ zone: Type.String() });
export const NodePath = Type.Object({ node: Type.String() });
