import { repr, str } from "#agent/api/openstack/python-repr.ts";
import { checkSizeLimits } from "#shared/scaling-groups/resize-calculation.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";

import type { SenlinDeps } from "./route-dependencies.ts";
import { badRequest, malformed } from "./errors.ts";
import { findResource } from "./find-resource.ts";
import type { OrderBuilder } from "./action-parser-types.ts";
import { booleanField, isMap, type Values } from "./body-validation.ts";

// Actions that add, remove and replace the nodes of a scaling group.

type Deps = Pick<SenlinDeps, "queries">;
type Violation = readonly [names: readonly string[], format: (names: string) => string];

function requireNoViolations(violations: readonly Violation[]): void {
  const messages = violations.flatMap(([names, format]) => (names.length === 0 ? [] : [format(repr(names))]));
  if (messages.length > 0) throw badRequest(messages.join("\n"));
}

export function requireSize(cluster: ScalingGroup, desired: number): void {
  const error = checkSizeLimits(cluster, { desired, minSize: null, maxSize: null, strict: true });
  if (error !== null) throw badRequest(error);
}

function parseNodeNames(given: Values): readonly string[] {
  const { nodes = [] } = given;
  // Senlin treats a string as a list of characters until its type check; this keeps the same errors.
  const items: unknown = typeof nodes === "string" ? Array.from(nodes) : nodes;
  const count = Array.isArray(items) ? items.length : 1;
  if (count === 0) throw malformed("Value for 'nodes' must have at least 1 item(s).");
  if (Array.isArray(items) && new Set(items).size < count)
    throw malformed("Items for 'nodes' must be unique");
  if (!Array.isArray(nodes)) throw malformed(`${repr(nodes)} is not of type 'array'`);
  return nodes.map(str);
}

function resolveNodes({ queries }: Deps, names: readonly string[]): readonly GroupNode[] {
  const nodes = names.map((name) => findResource(queries.registry.groupNodes, name));
  requireNoViolations([
    [names.filter((_name, i) => nodes[i] === null), (missing) => `Nodes not found: ${missing}.`],
  ]);
  return nodes.flatMap((node) => node ?? []);
}

function joinBlockers({ queries }: Deps, { profile }: ScalingGroup) {
  const { profiles } = queries.registry;
  return {
    isOwned: ({ cluster }: GroupNode): boolean => cluster !== null,
    isInactive: ({ status, work }: GroupNode): boolean => status !== "active" || work !== null,
    hasOtherType: (node: GroupNode): boolean =>
      profiles.get(node.profile)?.type !== profiles.get(profile)?.type,
  };
}

export function addNodes(given: Values, deps: Deps): OrderBuilder {
  const names = parseNodeNames(given);
  return (cluster) => {
    const nodes = resolveNodes(deps, names);
    const { isOwned, isInactive, hasOtherType } = joinBlockers(deps, cluster);
    const idsOf = (isBad: (node: GroupNode) => boolean): readonly string[] =>
      nodes.filter(isBad).map(({ id }) => id);
    requireNoViolations([
      [idsOf(isOwned), (ids) => `Nodes ${ids} already owned by some cluster.`],
      [idsOf(isInactive), (ids) => `Nodes are not ACTIVE: ${ids}.`],
      [idsOf(hasOtherType), (ids) => `Profile type of nodes ${ids} does not match that of the cluster.`],
    ]);
    requireSize(cluster, nodesOfCluster(deps.queries.registry, cluster.id).length + nodes.length);
    return { what: "add_nodes", nodes: nodes.map(({ id }) => id) };
  };
}

export function delNodes(given: Values, deps: Deps): OrderBuilder {
  const names = parseNodeNames(given);
  const destroys = booleanField(given, "destroy_after_deletion") ?? false;
  return (cluster) => {
    const nodes = resolveNodes(deps, names);
    const nonMembers = nodes.filter((node) => node.cluster !== cluster.id).map(({ id }) => id);
    requireNoViolations([[nonMembers, (ids) => `Nodes not members of specified cluster: ${ids}.`]]);
    requireSize(cluster, nodesOfCluster(deps.queries.registry, cluster.id).length - nodes.length);
    return { what: "del_nodes", nodes: nodes.map(({ id }) => id), destroys };
  };
}

export function replaceNodes(given: Values, deps: Deps): OrderBuilder {
  const { nodes } = given;
  if (!isMap(nodes) || Object.keys(nodes).length === 0) throw malformed("The data provided is not a map");
  const pairs = Object.entries(nodes).map(([old, replacement]) => {
    if (replacement === null) throw malformed(`Field \`nodes[${old}]' cannot be None`);
    return [old, str(replacement)] as const;
  });
  if (new Set(pairs.map(([, replacement]) => replacement)).size < pairs.length)
    throw malformed("Map contains duplicated values");
  return (cluster) => {
    const { groupNodes } = deps.queries.registry;
    const missingOld = pairs.flatMap(([old]) => (findResource(groupNodes, old) === null ? [old] : []));
    const known = pairs.filter(([old]) => !missingOld.includes(old));
    const missingNew = known.flatMap(([, name]) => (findResource(groupNodes, name) === null ? [name] : []));
    const swaps = known.flatMap(([old, name]) => {
      const [leaving, coming] = [findResource(groupNodes, old), findResource(groupNodes, name)];
      return leaving === null || coming === null ? [] : [{ old, name, leaving, coming }];
    });
    const outside = swaps.flatMap(({ old, leaving }) => (leaving.cluster === cluster.id ? [] : [old]));
    const { isOwned, isInactive, hasOtherType } = joinBlockers(deps, cluster);
    const namesOf = (isBad: (node: GroupNode) => boolean): readonly string[] =>
      swaps.filter(({ coming }) => isBad(coming)).map(({ name }) => name);
    const notMembers = `to be replaced are not members of the cluster ${cluster.id}.`;
    requireNoViolations([
      [outside, (names) => `The specified nodes ${names} ${notMembers}`],
      [namesOf(isOwned), (names) => `Nodes ${names} already member of a cluster.`],
      [namesOf(isInactive), (names) => `Nodes are not ACTIVE: ${names}.`],
      [namesOf(hasOtherType), (names) => `Profile type of nodes ${names} do not match that of the cluster.`],
      [missingOld, (names) => `Original nodes not found: ${names}.`],
      [missingNew, (names) => `Replacement nodes not found: ${names}.`],
    ]);
    const ids = swaps.map(({ leaving, coming }) => [leaving.id, coming.id] as const);
    return { what: "replace_nodes", pairs: Object.fromEntries(ids) };
  };
}
