import { Type, type TSchema } from "typebox";

import type { Listing } from "#agent/api/dialects/senlin/lists.ts";
import type { Form } from "#agent/api/dialects/senlin/values.ts";
import {
  AnyObject,
  each,
  Flag,
  object,
  orNull,
  Text,
  Texts,
  told,
  Whole,
  type Fields,
} from "#agent/api/openapi/description.ts";
import { ADJUSTMENTS } from "#shared/elastic/sizes.ts";
import { RECOVERIES } from "#shared/elastic/types/policy-types.ts";
import { ElasticClusterStatus } from "#shared/registry/records/elastic-cluster.ts";
import { ElasticNodeStatus } from "#shared/registry/records/elastic-node.ts";

const MEANINGS: Readonly<Record<string, string>> = {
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
export function schemaOf(form: Form): TSchema {
  const fields = Object.entries(form).map(([name, marks]) => {
    const types = marks.flatMap((mark) => (mark === "!" ? [] : [mark === "text" ? "string" : mark]));
    const all = types.map((type) => (type === "object" ? AnyObject : { type }));
    const schema = all.length === 1 ? all[0] : { anyOf: all };
    return [name, { ...schema, ...(name in MEANINGS && { description: MEANINGS[name] }) }] as const;
  });
  const required = Object.keys(form).filter((name) => form[name]?.includes("!"));
  return { type: "object", required, properties: Object.fromEntries(fields), additionalProperties: false };
}

/** Returns the query parameters of a list route. */
export function queryOf<T>({ filters, sorts, isWhole }: Listing<T>): Fields {
  const keys = Object.keys(sorts).map((key) => `\`${key}\``);
  const pages = {
    limit: told(Type.Integer({ minimum: 0 }), "At most so many."),
    marker: told(Text, "Only those after the one with this id."),
    global_project: told(Flag, "Changes nothing."),
  };
  return {
    ...each(Object.keys(filters).join(" "), told(Texts, "Only those with one of these values.")),
    sort: told(Text, `Any of ${keys.join(", ")}, each with \`:desc\` if wanted, with commas between them.`),
    ...(!isWhole && pages),
  };
}

const Time = orNull(Text);
const OWNED = { ...each("name project user", Text), ...each("created_at updated_at", Time) };
const MADE = {
  ...each("id profile_id status_reason", Text),
  profile_name: orNull(Text),
  init_at: Time,
  ...each("metadata data dependents", AnyObject),
};
const upper = (words: readonly string[]): TSchema =>
  Type.Enum([...new Set(["INIT", ...words.map((word) => word.toUpperCase())])]);

const SPEC = {
  ...OWNED,
  id: told(orNull(Text), "Null of one that was only validated."),
  type: Text,
  spec: AnyObject,
};
const Profile = object({ ...SPEC, metadata: orNull(AnyObject) });
const Policy = object({ ...SPEC, data: AnyObject });
const Cluster = object({
  ...OWNED,
  ...MADE,
  status: upper(ElasticClusterStatus.enum),
  ...each("desired_capacity min_size max_size timeout", Whole),
  ...each("nodes policies", told(Texts, "Their ids.")),
  config: AnyObject,
});
const Node = object(
  {
    ...OWNED,
    ...MADE,
    status: upper(ElasticNodeStatus.enum),
    cluster_id: told(Text, "Empty for none."),
    index: Whole,
    role: Text,
    physical_id: told(orNull(Text), "Uuid of its instance."),
  },
  {
    tainted: Flag,
    details: told(AnyObject, "Its instance: `host`, `addresses`, `status`, `image`, `flavor`."),
  },
);
const Binding = object({
  ...each("id cluster_id cluster_name policy_id policy_name policy_type", Text),
  enabled: Flag,
  last_op: Time,
  priority: Whole,
});
const Receiver = object({
  ...OWNED,
  id: Text,
  type: Type.Enum(["webhook", "message"]),
  ...each("cluster_id action", orNull(Text)),
  params: AnyObject,
  channel: told(object({}, each("alarm_url notify_url", Text)), "The URL to call."),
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
    ...each("start_time end_time", told(orNull(Type.Number()), "Seconds since the epoch.")),
    ...each("outputs data", AnyObject),
    ...each("depends_on depended_by", Texts),
  },
  { cause: Text, inputs: AnyObject, timeout: Whole, cluster_id: told(Text, "Since 1.14.") },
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
  { name: Text, schema: told(AnyObject, "The properties that a spec may have, by name.") },
  { support_status: AnyObject },
);
const Version = object({
  ...each("id min_version max_version status", Text),
  links: Type.Array(object(each("rel href", Text))),
});

export const SHOWN = {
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

/** Returns the schema of an object with exactly one of the fields. */
const oneOf = (fields: Fields): TSchema => ({ ...object({}, fields), minProperties: 1, maxProperties: 1 });

// CLI clients send numbers and booleans as strings.
export const Figure = Type.Union([Type.Number(), Text]);
const Switch = Type.Union([Flag, Text]);

const Count = object({}, { count: told(Figure, "Default: as its policies say, else 1.") });
const RECOVERY = {
  operation: told(Text, `${RECOVERIES.map((one) => `\`${one}\``).join(", ")}; default: the last.`),
  operation_params: AnyObject,
  check: told(Switch, "Checks first."),
};
const Bound = object({ policy_id: Text }, { enabled: Switch });

export const ClusterAction = oneOf({
  resize: object(
    {},
    {
      adjustment_type: Type.Enum([...ADJUSTMENTS]),
      number: told(Figure, "Goes with `adjustment_type`."),
      ...each("min_size max_size min_step", Figure),
      strict: told(Switch, "False: goes as far as the limits allow."),
    },
  ),
  scale_out: Count,
  scale_in: Count,
  add_nodes: object({ nodes: Texts }),
  del_nodes: object({ nodes: Texts }, { destroy_after_deletion: Switch }),
  replace_nodes: object({ nodes: told(Type.Record(Text, Text), "The new node by the old one. Since 1.3.") }),
  policy_attach: Bound,
  policy_update: Bound,
  policy_detach: object({ policy_id: Text }),
  check: object({}),
  recover: object({}, { ...RECOVERY, check_capacity: Switch }),
  complete_lifecycle: told(object({ lifecycle_action_token: Text }), "Lets a node go that waits. Since 1.9."),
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
          filters: told(
            AnyObject,
            "In a cluster: only nodes with this `name`, `profile_id`, `status` or `role`.",
          ),
        },
      ),
    ),
  ),
);
