import type { FastifyRequest } from "fastify";

import { repr, str } from "#agent/api/openstack/python-repr.ts";
import type { ScalingPolicy } from "#shared/scaling-groups/effective-policies.ts";
import { cooldown, type ActionOrder } from "#shared/scaling-groups/action-job-specs.ts";
import {
  ADJUSTMENTS,
  checkSizeLimits,
  computeResize,
  type Adjustment,
  type ResizeRequest,
} from "#shared/scaling-groups/resize-calculation.ts";
import { RECOVERY_ACTIONS } from "#shared/scaling-groups/spec-types/policy-types.ts";
import { SCALING_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";

import { badRequest, malformed, senlinError } from "./errors.ts";
import { requireReferenced } from "./find-resource.ts";
import { requireVersion } from "./route-access.ts";
import { addNodes, delNodes, replaceNodes } from "./membership-action-parsers.ts";
import { operationOf } from "./validate-node-operation.ts";
import type { ParserDeps, OrderBuilder, ActionParser } from "./action-parser-types.ts";
import {
  withoutNulls,
  enumField,
  countField,
  booleanField,
  validateFields,
  isMap,
  singleEntry,
  sizeField,
  stringField,
  type Values,
} from "./body-validation.ts";

export interface ParsedAction {
  /** The Senlin action name, such as `CLUSTER_RESIZE`. */
  readonly name: string;
  readonly inputs: Values;
  readonly order: OrderBuilder;
}

interface ActionType {
  readonly name: string;
  readonly parse: ActionParser;
  /** The minor microversion that introduced the action. */
  readonly since?: number;
  /** The node count parameter: the only one that webhook callers may set, unless the receiver sets it. */
  readonly count?: string;
}

const ACTIONS: Readonly<Record<string, ActionType>> = {
  resize: { name: "CLUSTER_RESIZE", parse: resize, count: "number" },
  scale_out: { name: "CLUSTER_SCALE_OUT", parse: scale("CLUSTER_SCALE_OUT"), count: "count" },
  scale_in: { name: "CLUSTER_SCALE_IN", parse: scale("CLUSTER_SCALE_IN"), count: "count" },
  add_nodes: { name: "CLUSTER_ADD_NODES", parse: addNodes },
  del_nodes: { name: "CLUSTER_DEL_NODES", parse: delNodes },
  replace_nodes: { name: "CLUSTER_REPLACE_NODES", parse: replaceNodes, since: 3 },
  policy_attach: { name: "CLUSTER_ATTACH_POLICY", parse: attachPolicy },
  policy_detach: { name: "CLUSTER_DETACH_POLICY", parse: detachPolicy },
  policy_update: { name: "CLUSTER_UPDATE_POLICY", parse: updatePolicy },
  check: { name: "CLUSTER_CHECK", parse: () => () => ({ what: "check" }) },
  recover: { name: "CLUSTER_RECOVER", parse: recover },
};

/** Action names that Senlin's API reference uses but its implementation does not. */
const ALIASES: Readonly<Record<string, string>> = {
  attach_policy: "policy_attach",
  detach_policy: "policy_detach",
  update_policy: "policy_update",
};

export function parseAction(request: FastifyRequest, deps: ParserDeps): ParsedAction {
  const [key, given] = singleEntry(request.body, "action");
  const action = ALIASES[key] ?? key;
  const type = Object.hasOwn(ACTIONS, action) ? ACTIONS[action] : undefined;
  if (type === undefined) throw malformed(`Unrecognized action '${key}' specified`);
  if (!isMap(given)) throw malformed("The data provided is not a map");
  if (type.since !== undefined) requireVersion(request, type.since);
  return toParsedAction(type, given, deps);
}

/** Builds a webhook's action from the receiver's parameters (`own`) and the untrusted caller's (`given`). */
export function parseWebhookAction(
  name: string,
  { own, given }: { readonly own: Values; readonly given: Values },
  deps: ParserDeps,
): ParsedAction {
  const type = Object.values(ACTIONS).find((one) => one.name === name);
  if (type === undefined) throw badRequest(`Action name cannot be any of ['${name}'].`);
  const { count } = type;
  const callerParams = count !== undefined && Object.hasOwn(given, count) ? { [count]: given[count] } : {};
  return toParsedAction(type, { ...callerParams, ...withoutNulls(own) }, deps);
}

/** Returns whether a receiver can trigger this action. */
export function isActionName(name: string): boolean {
  return Object.values(ACTIONS).some((type) => type.name === name);
}

function toParsedAction({ name, parse }: ActionType, given: Values, deps: ParserDeps): ParsedAction {
  return { name, inputs: given, order: parse(withoutNulls(given), deps) };
}

function parseResize(given: Values): ResizeRequest {
  const type = enumField(given, "adjustment_type", ADJUSTMENTS);
  const number = parseNumber(given["number"]);
  const max = SCALING_GROUP_NODES_MAX;
  const minSize = countField(given, "min_size") ?? null;
  const maxSize = sizeField(given, "max_size", { min: -1, max }) ?? null;
  const minStep = countField(given, "min_step") ?? 0;
  const strict = booleanField(given, "strict") ?? true;
  if (type !== undefined && number === undefined)
    throw malformed("Missing number value for size adjustment.");
  if (type === undefined && number !== undefined)
    throw malformed("Missing adjustment_type value for size adjustment.");
  if (type === undefined && minSize === null && maxSize === null)
    throw malformed("Not enough parameters to do resize action.");
  if (type === "EXACT_CAPACITY" && (number ?? 0) < 0)
    throw badRequest("The 'number' must be non-negative integer for adjustment type 'EXACT_CAPACITY'.");
  if (minSize !== null && maxSize !== null && maxSize >= 0 && minSize > maxSize)
    throw malformed(
      `The specified min_size (${minSize}) is greater than the specified max_size (${maxSize}).`,
    );
  const adjustment: Adjustment | null =
    type === undefined || number === undefined ? null : { type, number, minStep };
  return { adjustment, minSize, maxSize, strict };
}

function resize(given: Values, { queries }: ParserDeps): OrderBuilder {
  const spec = parseResize(given);
  return (cluster) => {
    const current = nodesOfCluster(queries.registry, cluster.id).length;
    const sizes = computeResize(cluster, current, spec);
    if (typeof sizes === "string") throw badRequest(sizes);
    return { what: "resize", wish: spec };
  };
}

function parseNumber(value: unknown): number | undefined {
  if (value === undefined) return undefined;
  const number = typeof value === "string" && value.trim() === "" ? Number.NaN : Number(value);
  if (!Number.isFinite(number)) throw malformed(`could not convert string to float: ${repr(value)}`);
  return number;
}

function requireNonZeroCount(count: number | null, event: ScalingPolicy["event"]): void {
  const what = event === "CLUSTER_SCALE_OUT" ? "scale-out" : "scale-in";
  if (count === 0) throw badRequest(`Count for ${what} request cannot be 0.`);
}

function scale(event: ScalingPolicy["event"]): ActionParser {
  return (given, { queries, clock }) => {
    // Number of nodes to add or remove; null lets the scaling group's policies decide.
    const count = countField(given, "count") ?? null;
    return (cluster) => {
      requireNonZeroCount(count, event);
      const { registry } = queries;
      const cooling = cooldown(registry, cluster, { event, at: clock.now() });
      if (cooling !== null) {
        const retryS = Math.max(1, Math.ceil(cooling.leftMs / 1000));
        throw senlinError("ActionCooldown", cooling.reason, retryS);
      }
      const current = nodesOfCluster(registry, cluster.id).length;
      const most = event === "CLUSTER_SCALE_OUT" ? current + (count ?? 0) : 0;
      const unlimited = { minSize: 0, maxSize: -1, desired: current };
      const requested = { desired: most, minSize: null, maxSize: null, strict: false };
      const error = checkSizeLimits(unlimited, requested);
      if (error !== null) throw badRequest(error);
      return { what: "scale", event, count };
    };
  };
}

function policyIn(given: Values): string {
  const policy = stringField(given, "policy_id");
  if (policy === undefined) throw malformed("'policy_id' is a required property");
  return policy;
}

function attachPolicy(given: Values, { queries }: ParserDeps): OrderBuilder {
  const identity = policyIn(given);
  const enabled = booleanField(given, "enabled") ?? true;
  const binding = crypto.randomUUID();
  return () => {
    const { id: policy } = requireReferenced(queries.registry.policies, "policy", identity);
    return { what: "attach_policy", policy, binding, enabled };
  };
}

function boundPolicy({ queries }: ParserDeps, cluster: ScalingGroup, identity: string): string {
  const { id } = requireReferenced(queries.registry.policies, "policy", identity);
  if (cluster.policies.some(({ policy }) => policy === id)) return id;
  throw badRequest(`The policy '${identity}' is not attached to the specified cluster '${cluster.id}'.`);
}

function detachPolicy(given: Values, deps: ParserDeps): OrderBuilder {
  const identity = policyIn(given);
  return (cluster) => ({ what: "detach_policy", policy: boundPolicy(deps, cluster, identity) });
}

function updatePolicy(given: Values, deps: ParserDeps): OrderBuilder {
  const identity = policyIn(given);
  const enabled = booleanField(given, "enabled");
  return (cluster) => {
    const policy = boundPolicy(deps, cluster, identity);
    return { what: "update_policy", policy, ...(enabled === undefined ? {} : { enabled }) };
  };
}

export function parseRecovery(given: Values, known: readonly string[]) {
  const unknownKeys = Object.keys(given).filter((key) => !known.includes(key));
  if (unknownKeys.length > 0) throw badRequest(`Action parameter ${repr(unknownKeys)} is not recognizable.`);
  const requested = stringField(given, "operation");
  const operation =
    requested === undefined ? "RECREATE" : RECOVERY_ACTIONS.find((one) => one === requested.toUpperCase());
  if (operation === undefined)
    throw badRequest(
      `Operation value '${requested}' has to be one of the following: ${RECOVERY_ACTIONS.join(", ")}.`,
    );
  const params = given["operation_params"];
  const type = isMap(params) ? stringField(params, "type") : undefined;
  if (type !== undefined && !["SOFT", "HARD"].includes(type.toUpperCase()))
    throw badRequest(`Type field '${type}' in operation_params has to be one of the following: SOFT, HARD.`);
  return { operation, check: booleanField(given, "check") ?? false };
}

function parseClusterRecovery(given: Values) {
  const spec = parseRecovery(given, ["operation", "operation_params", "check", "check_capacity"]);
  return { ...spec, capacity: booleanField(given, "check_capacity") ?? false };
}

/** Parses a recover action lazily, so that an unknown cluster is reported before invalid parameters. */
function recover(given: Values): OrderBuilder {
  return () => ({ what: "recover", ...parseClusterRecovery(given) });
}

const ORDERS: Readonly<Record<string, (given: Values) => ActionOrder>> = {
  CLUSTER_SCALE_OUT: (given) => scaling(given, "CLUSTER_SCALE_OUT"),
  CLUSTER_SCALE_IN: (given) => scaling(given, "CLUSTER_SCALE_IN"),
  CLUSTER_RESIZE: (given) => ({ what: "resize", wish: parseResize(given) }),
  CLUSTER_CHECK: () => ({ what: "check" }),
  CLUSTER_RECOVER: (given) => ({ what: "recover", ...parseClusterRecovery(given) }),
};

function scaling(given: Values, event: ScalingPolicy["event"]): ActionOrder {
  const count = countField(given, "count") ?? null;
  requireNonZeroCount(count, event);
  return { what: "scale", event, count };
}

/** Parses the cluster action in a message sent to a receiver. */
export function parseMessageOrder(name: string, given: Values): ActionOrder {
  const read = Object.hasOwn(ORDERS, name) ? ORDERS[name] : undefined;
  if (read !== undefined) return read(withoutNulls(given));
  throw badRequest(
    `The action of a message must be one of ${Object.keys(ORDERS).join(", ")}, not '${name}'.`,
  );
}

const FILTERS: Readonly<Record<string, (node: GroupNode) => string>> = {
  name: ({ name }) => name,
  profile_id: ({ profile }) => profile,
  status: ({ status }) => status.toUpperCase(),
  role: ({ role }) => role,
};

/** Parses a profile operation to run on all cluster nodes that match the filters. */
export function parseClusterOperation({ body }: FastifyRequest, { queries }: ParserDeps): ParsedAction {
  const only = singleEntry(body, "operation");
  const given = validateFields(Object.fromEntries([only]), { [only[0]]: ["object", "null"] });
  const order: OrderBuilder = (cluster) => {
    const { registry } = queries;
    const profile = registry.profiles.get(cluster.profile);
    const { operation, params } = operationOf(only, profile?.type ?? "");
    const filters = isMap(params["filters"]) ? params["filters"] : {};
    const tests = Object.entries(filters).map(([key, value]) => {
      const of = Object.hasOwn(FILTERS, key) ? FILTERS[key] : undefined;
      if (of === undefined) throw badRequest(`Filter key '${key}' is unsupported.`);
      return (node: GroupNode) => of(node) === str(value);
    });
    const nodes = nodesOfCluster(registry, cluster.id).filter((node) => tests.every((test) => test(node)));
    return { what: "operate", operation, nodes: nodes.map(({ id }) => id) };
  };
  return { name: "CLUSTER_OPERATION", inputs: given, order };
}
