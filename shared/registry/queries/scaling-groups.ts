import { Prng } from "#shared/lib/prng.ts";
import { fnv1a52, fnv1a64 } from "#shared/registry/fnv-hash.ts";
import { SCALING_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import type { Binding, ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { assignedHostOf } from "./instances.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { nodeIdOf } from "./instance-owners.ts";

type NodeState = Pick<RegistryState, "groupNodes">;

const nodesByCluster = defineIndex(({ cluster }: GroupNode) => [cluster]);
const nodesByWork = defineIndex(({ work, action }: GroupNode) => [work && action]);
const nodesByTrait = defineIndex(
  ({ cluster, status, work, action, leaving, isDrained, isSpare }: GroupNode) =>
    cluster === null
      ? []
      : [
          status === "active" ? `active ${cluster}` : null,
          work === null ? null : `working ${cluster} ${action}`,
          leaving === null || isDrained ? null : `draining ${cluster} ${leaving}`,
          isSpare ? `spare ${cluster}` : null,
        ],
);
const clustersByName = defineIndex(({ name }: ScalingGroup) => [name]);
const inIndexOrder = (nodes: ReadonlySet<GroupNode>) => [...nodes].sort((a, b) => a.index - b.index);

export function nodesOfCluster({ groupNodes }: NodeState, cluster: string): readonly GroupNode[] {
  return nodesByCluster(groupNodes).summary(cluster, inIndexOrder);
}

export function nodeCountOf({ groupNodes }: NodeState, cluster: string): number {
  return nodesByCluster(groupNodes).get(cluster).size;
}

/** Returns the nodes on which an action has work in progress. */
export function busyNodesOf({ groupNodes }: NodeState, action: string): GroupNode[] {
  return [...nodesByWork(groupNodes).get(action)];
}

/** Counts a cluster's nodes in constant time. `working` is for its current action, and `draining` follows `isLeaving`. */
export function nodeCountsOf({ groupNodes }: NodeState, { id, action }: ScalingGroup) {
  const index = nodesByTrait(groupNodes);
  const count = (key: string): number => index.get(key).size;
  return {
    active: count(`active ${id}`),
    working: action === null ? 0 : count(`working ${id} ${action}`),
    draining: count(`draining ${id} ${id}`) + ((action ?? id) === id ? 0 : count(`draining ${id} ${action}`)),
    spares: count(`spare ${id}`),
  };
}

/** The Senlin API allows several clusters of one name. */
export function clustersNamed(
  { scalingGroups }: Pick<RegistryState, "scalingGroups">,
  name: string,
): ScalingGroup[] {
  return [...clustersByName(scalingGroups).get(name)].sort(
    (a, b) => a.initAt - b.initAt || byText(a.id, b.id),
  );
}

/** Derives an idle scaling group's status from its number of active nodes (Senlin clusters API). */
export function idleClusterStatus(
  { minSize, maxSize, desired, actionName }: ScalingGroup,
  active: number,
): Pick<ScalingGroup, "status" | "reason"> {
  const formatReason = (rule: string): string => `${actionName}: number of active nodes is ${rule}.`;
  if (active < minSize) return { status: "error", reason: formatReason(`below min_size (${minSize})`) };
  if (active < desired)
    return { status: "warning", reason: formatReason(`below desired_capacity (${desired})`) };
  if (maxSize < 0 || active <= maxSize)
    return { status: "active", reason: formatReason(`equal or above desired_capacity (${desired})`) };
  return { status: "warning", reason: formatReason(`above max_size (${maxSize})`) };
}

/** Returns a unique version 8 UUID (RFC 9562) for a record that a reducer creates; identical on every agent. */
export function deterministicId(kind: string, of: string, index: number): string {
  // Hash the most variable input first so that ID prefixes, which users type as short IDs, differ.
  const hex = fnv1a64(`${index} ${of} ${kind}`) + fnv1a64(`${kind} ${of} ${index}`);
  const variant = "89ab"[Number.parseInt(hex.charAt(16), 16) % 4];
  return [
    hex.slice(0, 8),
    hex.slice(8, 12),
    `8${hex.slice(13, 16)}`,
    `${variant}${hex.slice(17, 20)}`,
    hex.slice(20),
  ].join("-");
}

const NAME_FORMAT = "node-$8R";
const LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/** Maximum width of a random or zero-padded part of a node name. */
const PART_CHARS_MAX = 64;
/** Leaves room for the index in the name of a node's instance. */
const GROUP_PART_CHARS_MAX = 180;

/**
 * Generates a node name from the cluster's `node.name.format`: `$nR` is n random characters starting with a letter,
 * `$nr` is the lower-case form, and `$nI` is the node's index padded to n digits. A reconciled group's default is
 * its name and the index, such as `web-3`.
 */
export function nodeName(
  { name: group, config, desiredState }: Pick<ScalingGroup, "name" | "config" | "desiredState">,
  index: number,
  id: string,
): string {
  const given = config["node.name.format"];
  const hasFormat = typeof given === "string" && given !== "";
  if (!hasFormat && desiredState !== undefined)
    return `${group.slice(0, GROUP_PART_CHARS_MAX).toWellFormed()}-${index}`;
  const format = hasFormat ? given : NAME_FORMAT;
  const prng = new Prng(fnv1a52(id) % 0x1_0000_0000);
  const name = format.replaceAll(/\$(\d*)([RrI])/g, (_part, digits: string, kind: string) => {
    const width = Math.min(digits === "" ? 0 : Number(digits), PART_CHARS_MAX);
    if (kind === "I") return String(index).padStart(width, "0");
    const text = Array.from({ length: width || 8 }, (_, i) => {
      const alphabet = i === 0 ? LETTERS : `${LETTERS}0123456789`;
      return alphabet.charAt(prng.below(alphabet.length));
    }).join("");
    return kind === "R" ? text : text.toLowerCase();
  });
  return name.slice(0, SCALING_NAME_CHARS_MAX);
}

/** Whether the group node of this instance has been given another instance or a successor, by an update or a recovery. */
export function isReplaced(
  { groupNodes }: Pick<RegistryState, "groupNodes">,
  instance: Pick<Instance, "uuid" | "owner">,
): boolean {
  const node = groupNodes.get(nodeIdOf(instance) ?? "");
  return node !== undefined && (node.instance !== instance.uuid || node.due !== undefined);
}

/** Returns the node that an instance was created for, while it still backs that node. */
export function groupNodeOf(
  { groupNodes, instances }: Pick<RegistryState, "groupNodes" | "instances">,
  uuid: string,
): GroupNode | undefined {
  const node = groupNodes.get(nodeIdOf(instances.get(uuid) ?? {}) ?? "");
  return node?.instance === uuid ? node : undefined;
}

/** Returns the hosts of the other instances in an instance's cluster, unless an affinity policy keeps them together. */
export function siblingHostsOf(state: Readonly<RegistryState>, uuid: string): readonly string[] {
  const cluster = state.scalingGroups.get(groupNodeOf(state, uuid)?.cluster ?? "");
  const keepsTogether = ({ policy, enabled }: Binding): boolean => {
    const { servergroup } = (state.policies.get(policy)?.spec["properties"] ?? {}) as {
      readonly servergroup?: { readonly policies?: string } | null;
    };
    return enabled && ["affinity", "soft-affinity"].includes(servergroup?.policies ?? "");
  };
  if (cluster === undefined || cluster.policies.some(keepsTogether)) return [];
  return nodesOfCluster(state, cluster.id).flatMap(({ instance }) => {
    const sibling = instance === uuid ? undefined : state.instances.get(instance);
    return (sibling && (sibling.reservedOn ?? assignedHostOf(sibling))) ?? [];
  });
}
