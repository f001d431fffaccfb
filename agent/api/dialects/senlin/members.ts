import { repr, str } from "#agent/api/openstack/python.ts";
import { faultIn } from "#shared/elastic/sizes.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";

import type { SenlinDeps } from "./deps.ts";
import { malformed } from "./errors.ts";
import { found } from "./find.ts";
import { no, type OrderFor } from "./order-for.ts";
import { flagIn, isMap, type Values } from "./values.ts";

// Actions that add, remove and replace the nodes of an elastic cluster.

type Deps = Pick<SenlinDeps, "queries">;
/** The offending nodes, and a function that formats their error message. */
type Fault = readonly [names: readonly string[], say: (names: string) => string];

/** Throws one error with a line per violation. */
function demandNone(faults: readonly Fault[]): void {
  const said = faults.flatMap(([names, say]) => (names.length === 0 ? [] : [say(repr(names))]));
  if (said.length > 0) throw no(said.join("\n"));
}

function demandSize(cluster: ElasticCluster, desired: number): void {
  const fault = faultIn(cluster, { desired, minSize: null, maxSize: null, strict: true });
  if (fault !== null) throw no(fault);
}

function nodesIn(given: Values): readonly string[] {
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

/** Throws an error that lists any nodes not found. */
function nodesCalled({ queries }: Deps, names: readonly string[]): readonly ElasticNode[] {
  const nodes = names.map((name) => found(queries.registry.elasticNodes, name));
  demandNone([[names.filter((_name, i) => nodes[i] === null), (lost) => `Nodes not found: ${lost}.`]]);
  return nodes.flatMap((node) => node ?? []);
}

/** Returns predicates for the conditions that stop a node from joining the cluster. */
function hindrances({ queries }: Deps, { profile }: ElasticCluster) {
  const { profiles } = queries.registry;
  return {
    isOwned: ({ cluster }: ElasticNode): boolean => cluster !== null,
    isIdle: ({ status, work }: ElasticNode): boolean => status !== "active" || work !== null,
    isStrange: (node: ElasticNode): boolean =>
      profiles.get(node.profile)?.type !== profiles.get(profile)?.type,
  };
}

export function addNodes(given: Values, deps: Deps): OrderFor {
  const names = nodesIn(given);
  return (cluster) => {
    const nodes = nodesCalled(deps, names);
    const { isOwned, isIdle, isStrange } = hindrances(deps, cluster);
    const idsOf = (isBad: (node: ElasticNode) => boolean): readonly string[] =>
      nodes.filter(isBad).map(({ id }) => id);
    demandNone([
      [idsOf(isOwned), (ids) => `Nodes ${ids} already owned by some cluster.`],
      [idsOf(isIdle), (ids) => `Nodes are not ACTIVE: ${ids}.`],
      [idsOf(isStrange), (ids) => `Profile type of nodes ${ids} does not match that of the cluster.`],
    ]);
    demandSize(cluster, nodesOfCluster(deps.queries.registry, cluster.id).length + nodes.length);
    return { what: "add_nodes", nodes: nodes.map(({ id }) => id) };
  };
}

export function delNodes(given: Values, deps: Deps): OrderFor {
  const names = nodesIn(given);
  const destroys = flagIn(given, "destroy_after_deletion") ?? false;
  return (cluster) => {
    const nodes = nodesCalled(deps, names);
    const strange = nodes.filter((node) => node.cluster !== cluster.id).map(({ id }) => id);
    demandNone([[strange, (ids) => `Nodes not members of specified cluster: ${ids}.`]]);
    demandSize(cluster, nodesOfCluster(deps.queries.registry, cluster.id).length - nodes.length);
    return { what: "del_nodes", nodes: nodes.map(({ id }) => id), destroys };
  };
}

export function replaceNodes(given: Values, deps: Deps): OrderFor {
  const { nodes } = given;
  if (!isMap(nodes) || Object.keys(nodes).length === 0) throw malformed("The data provided is not a map");
  const pairs = Object.entries(nodes).map(([old, replacement]) => {
    if (replacement === null) throw malformed(`Field \`nodes[${old}]' cannot be None`);
    return [old, str(replacement)] as const;
  });
  if (new Set(pairs.map(([, replacement]) => replacement)).size < pairs.length)
    throw malformed("Map contains duplicated values");
  return (cluster) => {
    const { elasticNodes } = deps.queries.registry;
    const lostOld = pairs.flatMap(([old]) => (found(elasticNodes, old) === null ? [old] : []));
    const known = pairs.filter(([old]) => !lostOld.includes(old));
    const lostNew = known.flatMap(([, name]) => (found(elasticNodes, name) === null ? [name] : []));
    const swaps = known.flatMap(([old, name]) => {
      const [leaving, coming] = [found(elasticNodes, old), found(elasticNodes, name)];
      return leaving === null || coming === null ? [] : [{ old, name, leaving, coming }];
    });
    const outside = swaps.flatMap(({ old, leaving }) => (leaving.cluster === cluster.id ? [] : [old]));
    const { isOwned, isIdle, isStrange } = hindrances(deps, cluster);
    const namesOf = (isBad: (node: ElasticNode) => boolean): readonly string[] =>
      swaps.filter(({ coming }) => isBad(coming)).map(({ name }) => name);
    const notMembers = `to be replaced are not members of the cluster ${cluster.id}.`;
    demandNone([
      [outside, (names) => `The specified nodes ${names} ${notMembers}`],
      [namesOf(isOwned), (names) => `Nodes ${names} already member of a cluster.`],
      [namesOf(isIdle), (names) => `Nodes are not ACTIVE: ${names}.`],
      [namesOf(isStrange), (names) => `Profile type of nodes ${names} do not match that of the cluster.`],
      [lostOld, (names) => `Original nodes not found: ${names}.`],
      [lostNew, (names) => `Replacement nodes not found: ${names}.`],
    ]);
    const ids = swaps.map(({ leaving, coming }) => [leaving.id, coming.id] as const);
    return { what: "replace_nodes", pairs: Object.fromEntries(ids) };
  };
}
