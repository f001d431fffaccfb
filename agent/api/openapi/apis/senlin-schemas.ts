import { Type, type TSchema } from "typebox";

import type { Listing } from "#agent/api/dialects/senlin/list-query.ts";
import type { BodySchema } from "#agent/api/dialects/senlin/body-validation.ts";
import {
  AnyObject,
  each,
  Flag,
  object,
  orNull,
  Text,
  Texts,
  described,
  Integer,
  type Fields,
} from "#agent/api/openapi/api-description.ts";
import { ADJUSTMENTS } from "#shared/elastic/size-limits.ts";
import { RECOVERY_ACTIONS } from "#shared/elastic/types/policy-types.ts";
import { ElasticClusterStatus } from "#shared/registry/records/elastic-cluster.ts";
import { ElasticNodeStatus } from "#shared/registry/records/elastic-node.ts";

const FIELD_DESCRIPTIONS: Readonly<Record<string, string>> = {
  profile_id: "Id or name of a profile.",
  cluster_id: "Id or name of a cluster.",
  max_size: "-1: no limit.",
  timeout: "Seconds that an action may take.",
  spec: "`type`, `version` and `properties`; the list of types tells which there are, and each type its properties.",
  profile_only: "Nodes that are there keep their profile. Since 1.6.",
  tainted: "It goes first when the cluster shrinks. Since 1.13.",
  identity: "Name or uuid of an instance.",
  action: "Such as `CLUSTER_SCALE_OUT`.",
};

/** Converts a Senlin body definition to JSON Schema. */
export function schemaOf(body: BodySchema): TSchema {
  const fields = Object.entries(body).map(([name, marks]) => {
    const types = marks.flatMap((mark) => (mark === "!" ? [] : [mark === "text" ? "string" : mark]));
    const all = types.map((type) => (type === "object" ? AnyObject : { type }));
    const schema = all.length === 1 ? all[0] : { anyOf: all };
    return [
      name,
      { ...schema, ...(name in FIELD_DESCRIPTIONS && { description: FIELD_DESCRIPTIONS[name] }) },
    ] as const;
  });
  const required = Object.keys(body).filter((name) => body[name]?.includes("!"));
  return { type: "object", required, properties: Object.fromEntries(fields), additionalProperties: false };
}

export function queryOf<T>({ filters, sorts, isUnpaged }: Listing<T>): Fields {
  const keys = Object.keys(sorts).map((key) => `\`${key}\``);
  const pages = {
    limit: described(Type.Integer({ minimum: 0 }), "At most so many."),
    marker: described(Text, "Only those after the one with this id."),
    global_project: described(Flag, "Changes nothing."),
  };
  return {
    ...each(Object.keys(filters).join(" "), described(Texts, "Only those with one of these values.")),
    sort: described(
      Text,
      `Any of ${keys.join(", ")}, each with \`:desc\` if wanted, with commas between them.`,
    ),
    ...(!isUnpaged && pages),
  };
}

const Time = orNull(Text);
const OWNED = { ...each("name project user", Text), ...each("created_at updated_at", Time) };
const PROVISIONED = {
  ...each("id profile_id status_reason", Text),
  profile_name: orNull(Text),
  init_at: Time,
  ...each("metadata data dependents", AnyObject),
};
const upper = (words: readonly string[]): TSchema =>
  Type.Enum([...new Set(["INIT", ...words.map((word) => word.toUpperCase())])]);

const SPEC = {
  ...OWNED,
  id: described(orNull(Text), "Null of one that was only validated."),
  type: Text,
  spec: AnyObject,
};
const Profile = object({ ...SPEC, metadata: orNull(AnyObject) });
const Policy = object({ ...SPEC, data: AnyObject });
const Cluster = object({
  ...OWNED,
  ...PROVISIONED,
  status: upper(ElasticClusterStatus.enum),
  ...each("desired_capacity min_size max_size timeout", Integer),
  ...each("nodes policies", described(Texts, "Their ids.")),
  config: AnyObject,
});
const Node = object(
  {
    ...OWNED,
    ...PROVISIONED,
    status: upper(ElasticNodeStatus.enum),
    cluster_id: described(Text, "Empty for none."),
    index: Integer,
    role: Text,
    physical_id: described(orNull(Text), "Uuid of its instance."),
  },
  {
    tainted: Flag,
    details: described(AnyObject, "Its instance: `host`, `addresses`, `status`, `image`, `flavor`."),
  },
);
const Binding = object({
  ...each("id cluster_id cluster_name policy_id policy_name policy_type", Text),
  enabled: Flag,
  last_op: Time,
  priority: Integer,
});
const Receiver = object({
  ...OWNED,
  id: Text,
  type: Type.Enum(["webhook", "message"]),
  ...each("cluster_id action", orNull(Text)),
  params: AnyObject,
  channel: described(object({}, each("alarm_url notify_url", Text)), "The URL to call."),
});
const Action = object(
  {
    ...OWNED,
    ...each("id action target status_reason", Text),
    status: Type.Enum([
      "READY",
      "RUNNING",
      "WAITING",
      "WAITING_LIFECYCLE_COMPLETION",
      "SUCCEEDED",
      "FAILED",
      "CANCELLED",
    ]),
    ...each("start_time end_time", described(orNull(Type.Number()), "Seconds since the epoch.")),
    ...each("outputs data", AnyObject),
    ...each("depends_on depended_by", Texts),
  },
  { cause: Text, inputs: AnyObject, timeout: Integer, cluster_id: described(Text, "Since 1.14.") },
);
const Event = object({
  ...each("id action oid oname otype project user status_reason timestamp", Text),
  level: Type.Enum(["INFO", "WARNING", "ERROR"]),
  status: Type.Enum(["start", "end", "error"]),
  cluster_id: orNull(Text),
  cluster: orNull(AnyObject),
});
const TypeName = object({ name: Text }, { version: Text, support_status: AnyObject });
const SpecType = object(
  { name: Text, schema: described(AnyObject, "The properties that a spec may have, by name.") },
  { support_status: AnyObject },
);
const Version = object({
  ...each("id min_version max_version status", Text),
  links: Type.Array(object(each("rel href", Text))),
});

export const RESPONSE_SCHEMAS = {
  Profile,
  Policy,
  Cluster,
  Node,
  Binding,
  Receiver,
  Action,
  Event,
  TypeName,
  SpecType,
  Version,
};

const oneOf = (fields: Fields): TSchema => ({ ...object({}, fields), minProperties: 1, maxProperties: 1 });

// CLI clients send numbers and booleans as strings.
export const NumberOrString = Type.Union([Type.Number(), Text]);
const BooleanOrString = Type.Union([Flag, Text]);

const Count = object({}, { count: described(NumberOrString, "Default: as its policies say, else 1.") });
const RECOVERY = {
  operation: described(Text, `${RECOVERY_ACTIONS.map((one) => `\`${one}\``).join(", ")}; default: the last.`),
  operation_params: AnyObject,
  check: described(BooleanOrString, "Checks first."),
};
const Bound = object({ policy_id: Text }, { enabled: BooleanOrString });

export const ClusterAction = oneOf({
  resize: object(
    {},
    {
      adjustment_type: Type.Enum([...ADJUSTMENTS]),
      number: described(NumberOrString, "Goes with `adjustment_type`."),
      ...each("min_size max_size min_step", NumberOrString),
      strict: described(BooleanOrString, "False: goes as far as the limits allow."),
    },
  ),
  scale_out: Count,
  scale_in: Count,
  add_nodes: object({ nodes: Texts }),
  del_nodes: object({ nodes: Texts }, { destroy_after_deletion: BooleanOrString }),
  replace_nodes: object({
    nodes: described(Type.Record(Text, Text), "The new node by the old one. Since 1.3."),
  }),
  policy_attach: Bound,
  policy_update: Bound,
  policy_detach: object({ policy_id: Text }),
  check: object({}),
  recover: object({}, { ...RECOVERY, check_capacity: BooleanOrString }),
  complete_lifecycle: described(
    object({ lifecycle_action_token: Text }),
    "Lets a node go that waits. Since 1.9.",
  ),
});
export const NodeAction = oneOf({ check: object({}), recover: object({}, RECOVERY) });
export const NodeOperation = oneOf(
  each(
    "reboot rebuild restart start stop",
    orNull(
      object(
        {},
        {
          params: AnyObject,
          filters: described(
            AnyObject,
            "In a cluster: only nodes with this `name`, `profile_id`, `status` or `role`.",
          ),
        },
      ),
    ),
  ),
);
