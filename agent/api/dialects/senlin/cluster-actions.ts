import type { FastifyRequest } from "fastify";

import { repr, str } from "#agent/api/openstack/python.ts";
import type { Scaling } from "#shared/elastic/acting.ts";
import { cooldown, type ElasticOrder } from "#shared/elastic/orders.ts";
import { ADJUSTMENTS, faultIn, resized, type Adjustment, type SizeWish } from "#shared/elastic/sizes.ts";
import { RECOVERIES } from "#shared/elastic/types/policy-types.ts";
import { ELASTIC_CLUSTER_NODES_MAX } from "#shared/registry/limits.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";

import type { SenlinDeps } from "./deps.ts";
import { malformed, refusal } from "./errors.ts";
import { specified } from "./find.ts";
import { demandVersion } from "./gates.ts";
import { addNodes, delNodes, replaceNodes } from "./members.ts";
import { operationOf } from "./operations.ts";
import { no, type OrderFor, type Reader } from "./order-for.ts";
import { choiceIn, countIn, flagIn, formed, isMap, onlyOne, sizeIn, textIn, type Values } from "./values.ts";

export interface Wanted {
  /** For example `CLUSTER_RESIZE`. */
  readonly name: string;
  readonly inputs: Values;
  /** Builds the planner order. Throws if the action is invalid for the cluster's current state. */
  readonly order: OrderFor;
}

interface ActionType {
  readonly name: string;
  readonly read: Reader;
  /** The minor microversion that introduced the action. */
  readonly since?: number;
  /** The node count parameter: the only one that webhook callers may set, unless the receiver sets it. */
  readonly count?: string;
}

const ACTIONS: Readonly<Record<string, ActionType>> = {
  resize: { name: "CLUSTER_RESIZE", read: resize, count: "number" },
  scale_out: { name: "CLUSTER_SCALE_OUT", read: scale("CLUSTER_SCALE_OUT"), count: "count" },
  scale_in: { name: "CLUSTER_SCALE_IN", read: scale("CLUSTER_SCALE_IN"), count: "count" },
  add_nodes: { name: "CLUSTER_ADD_NODES", read: addNodes },
  del_nodes: { name: "CLUSTER_DEL_NODES", read: delNodes },
  replace_nodes: { name: "CLUSTER_REPLACE_NODES", read: replaceNodes, since: 3 },
  policy_attach: { name: "CLUSTER_ATTACH_POLICY", read: attachPolicy },
  policy_detach: { name: "CLUSTER_DETACH_POLICY", read: detachPolicy },
  policy_update: { name: "CLUSTER_UPDATE_POLICY", read: updatePolicy },
  check: { name: "CLUSTER_CHECK", read: () => () => ({ what: "check" }) },
  recover: { name: "CLUSTER_RECOVER", read: recover },
};

/** Action names that Senlin's API reference uses but its implementation does not. */
const OTHER_NAMES: Readonly<Record<string, string>> = {
  attach_policy: "policy_attach",
  detach_policy: "policy_detach",
  update_policy: "policy_update",
};

/** Parses the single action in the request body. */
export function actionIn(request: FastifyRequest, deps: Pick<SenlinDeps, "queries" | "clock">): Wanted {
  const [key, given] = onlyOne(request.body, "action");
  const action = OTHER_NAMES[key] ?? key;
  const type = Object.hasOwn(ACTIONS, action) ? ACTIONS[action] : undefined;
  if (type === undefined) throw malformed(`Unrecognized action '${key}' specified`);
  if (!isMap(given)) throw malformed("The data provided is not a map");
  if (type.since !== undefined) demandVersion(request, type.since);
  return wantedOf(type, given, deps);
}

/** Builds a webhook's action from the receiver's parameters (`own`) and the untrusted caller's (`given`). */
export function triggered(
  name: string,
  { own, given }: { readonly own: Values; readonly given: Values },
  deps: Pick<SenlinDeps, "queries" | "clock">,
): Wanted {
  const type = Object.values(ACTIONS).find((one) => one.name === name);
  if (type === undefined) throw refusal("BadRequest", `Action name cannot be any of ['${name}'].`);
  const { count } = type;
  const asked = count !== undefined && Object.hasOwn(given, count) ? { [count]: given[count] } : {};
  return wantedOf(type, { ...asked, ...withoutNulls(own) }, deps);
}

/** Returns whether a receiver can trigger this action. */
export function isActionName(name: string): boolean {
  return Object.values(ACTIONS).some((type) => type.name === name);
}

function wantedOf(
  { name, read }: ActionType,
  given: Values,
  deps: Pick<SenlinDeps, "queries" | "clock">,
): Wanted {
  return { name, inputs: given, order: read(withoutNulls(given), deps) };
}

function sizesIn(given: Values): SizeWish {
  const type = choiceIn(given, "adjustment_type", ADJUSTMENTS);
  const number = numberIn(given["number"]);
  const max = ELASTIC_CLUSTER_NODES_MAX;
  const minSize = countIn(given, "min_size") ?? null;
  const maxSize = sizeIn(given, "max_size", { min: -1, max }) ?? null;
  const minStep = countIn(given, "min_step") ?? 0;
  const strict = flagIn(given, "strict") ?? true;
  if (type !== undefined && number === undefined)
    throw malformed("Missing number value for size adjustment.");
  if (type === undefined && number !== undefined)
    throw malformed("Missing adjustment_type value for size adjustment.");
  if (type === undefined && minSize === null && maxSize === null)
    throw malformed("Not enough parameters to do resize action.");
  if (type === "EXACT_CAPACITY" && (number ?? 0) < 0)
    throw no("The 'number' must be non-negative integer for adjustment type 'EXACT_CAPACITY'.");
  if (minSize !== null && maxSize !== null && maxSize >= 0 && minSize > maxSize)
    throw malformed(
      `The specified min_size (${minSize}) is greater than the specified max_size (${maxSize}).`,
    );
  const adjustment: Adjustment | null =
    type === undefined || number === undefined ? null : { type, number, minStep };
  return { adjustment, minSize, maxSize, strict };
}

function resize(given: Values, { queries }: Pick<SenlinDeps, "queries">): OrderFor {
  const wish = sizesIn(given);
  return (cluster) => {
    const current = nodesOfCluster(queries.registry, cluster.id).length;
    const sizes = resized(cluster, current, wish);
    if (typeof sizes === "string") throw no(sizes);
    return { what: "resize", wish };
  };
}

function numberIn(value: unknown): number | undefined {
  if (value === undefined) return undefined;
  const number = typeof value === "string" && value.trim() === "" ? Number.NaN : Number(value);
  if (!Number.isFinite(number)) throw malformed(`could not convert string to float: ${repr(value)}`);
  return number;
}

function demandStep(count: number | null, event: Scaling["event"]): void {
  const what = event === "CLUSTER_SCALE_OUT" ? "scale-out" : "scale-in";
  if (count === 0) throw no(`Count for ${what} request cannot be 0.`);
}

function scale(event: Scaling["event"]): Reader {
  return (given, { queries, clock }) => {
    // Nodes to add or remove; null lets the cluster's policies decide.
    const count = countIn(given, "count") ?? null;
    return (cluster) => {
      demandStep(count, event);
      const { registry } = queries;
      const cooling = cooldown(registry, cluster, { event, at: clock.now() });
      if (cooling !== null) {
        const retryS = Math.max(1, Math.ceil(cooling.leftMs / 1000));
        throw refusal("ActionCooldown", cooling.reason, retryS);
      }
      const current = nodesOfCluster(registry, cluster.id).length;
      const most = event === "CLUSTER_SCALE_OUT" ? current + (count ?? 0) : 0;
      const unlimited = { minSize: 0, maxSize: -1, desired: current };
      const fault = faultIn(unlimited, { desired: most, minSize: null, maxSize: null, strict: false });
      if (fault !== null) throw no(fault);
      return { what: "scale", event, count };
    };
  };
}

function policyIn(given: Values): string {
  const policy = textIn(given, "policy_id");
  if (policy === undefined) throw malformed("'policy_id' is a required property");
  return policy;
}

function attachPolicy(given: Values, { queries }: Pick<SenlinDeps, "queries">): OrderFor {
  const identity = policyIn(given);
  const enabled = flagIn(given, "enabled") ?? true;
  const binding = crypto.randomUUID();
  return () => {
    const { id: policy } = specified(queries.registry.policies, "policy", identity);
    return { what: "attach_policy", policy, binding, enabled };
  };
}

/** Returns the policy's id. Throws unless it is attached to the cluster. */
function boundPolicy(
  { queries }: Pick<SenlinDeps, "queries">,
  cluster: ElasticCluster,
  identity: string,
): string {
  const { id } = specified(queries.registry.policies, "policy", identity);
  if (cluster.policies.some(({ policy }) => policy === id)) return id;
  throw no(`The policy '${identity}' is not attached to the specified cluster '${cluster.id}'.`);
}

function detachPolicy(given: Values, deps: Pick<SenlinDeps, "queries">): OrderFor {
  const identity = policyIn(given);
  return (cluster) => ({ what: "detach_policy", policy: boundPolicy(deps, cluster, identity) });
}

function updatePolicy(given: Values, deps: Pick<SenlinDeps, "queries">): OrderFor {
  const identity = policyIn(given);
  const enabled = flagIn(given, "enabled");
  return (cluster) => {
    const policy = boundPolicy(deps, cluster, identity);
    return { what: "update_policy", policy, ...(enabled === undefined ? {} : { enabled }) };
  };
}

/** Parses the recovery options shared by cluster and node actions. */
export function recoveryIn(given: Values, known: readonly string[]) {
  const strange = Object.keys(given).filter((key) => !known.includes(key));
  if (strange.length > 0) throw no(`Action parameter ${repr(strange)} is not recognizable.`);
  const said = textIn(given, "operation");
  const operation = said === undefined ? "RECREATE" : RECOVERIES.find((one) => one === said.toUpperCase());
  if (operation === undefined)
    throw no(`Operation value '${said}' has to be one of the following: ${RECOVERIES.join(", ")}.`);
  const params = given["operation_params"];
  const type = isMap(params) ? textIn(params, "type") : undefined;
  if (type !== undefined && !["SOFT", "HARD"].includes(type.toUpperCase()))
    throw no(`Type field '${type}' in operation_params has to be one of the following: SOFT, HARD.`);
  return { operation, check: flagIn(given, "check") ?? false };
}

function healingIn(given: Values) {
  const wish = recoveryIn(given, ["operation", "operation_params", "check", "check_capacity"]);
  return { ...wish, capacity: flagIn(given, "check_capacity") ?? false };
}

/** Parses lazily, so that an unknown cluster is reported before invalid parameters. */
function recover(given: Values): OrderFor {
  return () => ({ what: "recover", ...healingIn(given) });
}

const ORDERS: Readonly<Record<string, (given: Values) => ElasticOrder>> = {
  CLUSTER_SCALE_OUT: (given) => scaling(given, "CLUSTER_SCALE_OUT"),
  CLUSTER_SCALE_IN: (given) => scaling(given, "CLUSTER_SCALE_IN"),
  CLUSTER_RESIZE: (given) => ({ what: "resize", wish: sizesIn(given) }),
  CLUSTER_CHECK: () => ({ what: "check" }),
  CLUSTER_RECOVER: (given) => ({ what: "recover", ...healingIn(given) }),
};

function scaling(given: Values, event: Scaling["event"]): ElasticOrder {
  const count = countIn(given, "count") ?? null;
  demandStep(count, event);
  return { what: "scale", event, count };
}

/** Parses the cluster action in a message sent to a receiver. */
export function orderIn(name: string, given: Values): ElasticOrder {
  const read = Object.hasOwn(ORDERS, name) ? ORDERS[name] : undefined;
  if (read !== undefined) return read(withoutNulls(given));
  throw no(`The action of a message can be one of ${Object.keys(ORDERS).join(", ")}, not '${name}'.`);
}

function withoutNulls(given: Values): Values {
  return Object.fromEntries(Object.entries(given).filter(([, value]) => value !== null));
}

const FILTERS: Readonly<Record<string, (node: ElasticNode) => string>> = {
  name: ({ name }) => name,
  profile_id: ({ profile }) => profile,
  status: ({ status }) => status.toUpperCase(),
  role: ({ role }) => role,
};

/** Parses a profile operation to run on all cluster nodes that match the filters. */
export function operationIn({ body }: FastifyRequest, { queries }: Pick<SenlinDeps, "queries">): Wanted {
  const only = onlyOne(body, "operation");
  const given = formed(Object.fromEntries([only]), { [only[0]]: ANY });
  const order: OrderFor = (cluster) => {
    const { registry } = queries;
    const profile = registry.profiles.get(cluster.profile);
    const { operation, params } = operationOf(only, profile?.type ?? "");
    const filters = isMap(params["filters"]) ? params["filters"] : {};
    const tests = Object.entries(filters).map(([key, value]) => {
      const of = Object.hasOwn(FILTERS, key) ? FILTERS[key] : undefined;
      if (of === undefined) throw no(`Filter key '${key}' is unsupported.`);
      return (node: ElasticNode) => of(node) === str(value);
    });
    const nodes = nodesOfCluster(registry, cluster.id).filter((node) => tests.every((test) => test(node)));
    return { what: "operate", operation, nodes: nodes.map(({ id }) => id) };
  };
  return { name: "CLUSTER_OPERATION", inputs: given, order };
}

const ANY = ["object", "null"] as const;
