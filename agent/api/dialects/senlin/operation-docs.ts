import { type TSchema, Type } from "typebox";

import {
  AnyObject,
  described,
  each,
  type Fields,
  Flag,
  object,
  type OperationDetails,
  orNull,
  partial,
  returns,
  Text,
  Texts,
} from "#agent/api/openapi/operation.ts";
import { ADJUSTMENTS } from "#shared/scaling-groups/resize-calculation.ts";
import { RECOVERY_ACTIONS } from "#shared/scaling-groups/spec-types/policy-types.ts";

import type { BodySchema } from "./body-validation.ts";
import type { Listing } from "./list-query.ts";

const FIELD_DESCRIPTIONS: Readonly<Record<string, string>> = {
  profile_id: "ID or name of a profile.",
  cluster_id: "ID or name of a cluster.",
  max_size: "Maximum number of nodes; -1 for no limit.",
  timeout: "Action timeout, in seconds.",
  spec: "Contains `type`, `version` and `properties`. See `/profile-types` and `/policy-types` for the types and their properties.",
  profile_only: "If true, only new nodes use the new profile; existing nodes keep theirs. Since 1.6.",
  tainted: "A tainted node is removed first when the cluster shrinks. Since 1.13.",
  identity: "Name or UUID of an instance.",
  action: "Such as `CLUSTER_SCALE_OUT`.",
};

/** Converts a Senlin body definition to JSON Schema. */
export function schemaOf(body: BodySchema): TSchema {
  const fields = Object.entries(body).map(([name, marks]) => {
    const types = marks.flatMap((mark) => (mark === "!" ? [] : [mark === "text" ? "string" : mark]));
    const all = types.map((type) => (type === "object" ? AnyObject : { type }));
    const schema = all.length === 1 ? all[0] : { anyOf: all };
    const about = name in FIELD_DESCRIPTIONS && { description: FIELD_DESCRIPTIONS[name] };
    return [name, { ...schema, ...about }] as const;
  });
  const required = Object.keys(body).filter((name) => body[name]?.includes("!"));
  return { type: "object", required, properties: Object.fromEntries(fields), additionalProperties: false };
}

export function queryOf<T>({ filters, sorts, isUnpaged }: Listing<T>): Fields {
  const keys = Object.keys(sorts).map((key) => `\`${key}\``);
  const pages = {
    limit: described(Type.Integer({ minimum: 0 }), "Maximum number of items to return."),
    marker: described(Text, "Return only items after the one with this ID."),
    global_project: described(Flag, "Accepted but ignored."),
  };
  return {
    ...each(Object.keys(filters).join(" "), described(Texts, "Return only items with one of these values.")),
    sort: described(Text, `Comma-separated sort keys, each with an optional \`:desc\`: ${keys.join(", ")}.`),
    ...(!isUnpaged && pages),
  };
}

export const Time = orNull(Text);
export const OWNED = { ...each("name project user", Text), ...each("created_at updated_at", Time) };

const oneOf = (fields: Fields): TSchema => ({ ...partial(fields), minProperties: 1, maxProperties: 1 });

// CLI clients send numbers and booleans as strings.
export const NumberOrString = Type.Union([Type.Number(), Text]);
const BooleanOrString = Type.Union([Flag, Text]);

const Count = partial({
  count: described(
    NumberOrString,
    "Number of nodes. Default: set by the cluster's scaling policy, otherwise 1.",
  ),
});
const RECOVERY = {
  operation: described(
    Text,
    `${RECOVERY_ACTIONS.map((one) => `\`${one}\``).join(", ")}; default: \`RECREATE\`.`,
  ),
  operation_params: AnyObject,
  check: described(BooleanOrString, "Run a health check before recovering."),
};
const Bound = object({ policy_id: Text }, { enabled: BooleanOrString });

export const ClusterActionBody = oneOf({
  resize: partial({
    adjustment_type: Type.Enum([...ADJUSTMENTS]),
    number: described(NumberOrString, "Size of the adjustment; requires `adjustment_type`."),
    ...each("min_size max_size min_step", NumberOrString),
    strict: described(
      BooleanOrString,
      "If false, resize as far as the size limits allow instead of failing.",
    ),
  }),
  scale_out: Count,
  scale_in: Count,
  add_nodes: object({ nodes: Texts }),
  del_nodes: object({ nodes: Texts }, { destroy_after_deletion: BooleanOrString }),
  replace_nodes: object({
    nodes: described(Type.Record(Text, Text), "Maps each old node to its replacement. Since 1.3."),
  }),
  policy_attach: Bound,
  policy_update: Bound,
  policy_detach: object({ policy_id: Text }),
  check: object({}),
  recover: partial({ ...RECOVERY, check_capacity: BooleanOrString }),
  complete_lifecycle: described(
    object({ lifecycle_action_token: Text }),
    "Lets a node deletion that is waiting on a lifecycle hook proceed. Since 1.9.",
  ),
});
export const NodeActionBody = oneOf({ check: object({}), recover: partial(RECOVERY) });
export const NodeOperationBody = oneOf(
  each(
    "reboot rebuild restart start stop",
    orNull(
      partial({
        params: AnyObject,
        filters: described(
          AnyObject,
          "For a cluster operation, selects only nodes with this `name`, `profile_id`, `status` or `role`.",
        ),
      }),
    ),
  ),
);

export const under = (key: string, schema: TSchema): TSchema => object({ [key]: schema });
export const returnsOne = (key: string, schema: TSchema, more?: OperationDetails): OperationDetails =>
  returns(under(key, schema), more);
export const returnsList = (key: string, schema: TSchema, query: Fields = {}): OperationDetails =>
  returnsOne(key, Type.Array(schema), { query });
/** Describes an operation whose request and response bodies are both wrapped in `key`. */
export const exchanges = (
  key: string,
  schema: BodySchema,
  status: 200 | 201 | 202,
  result: TSchema,
): OperationDetails => ({
  body: under(key, schemaOf(schema)),
  responses: status === 202 ? acceptedWith(under(key, result)) : { [status]: { body: under(key, result) } },
});
const acceptedWith = (body: TSchema) => ({
  202: { body, headers: { Location: "The URL of the action that performs the request." } },
});
export const startsAction = (body: TSchema): OperationDetails => ({
  body,
  responses: acceptedWith(object({ action: described(Text, "The ID of the action.") })),
});
export const deletes = (force: string): OperationDetails => ({
  query: { force: described(Flag, force) },
  responses: acceptedWith(Type.Null()),
});
