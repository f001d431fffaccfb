import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { DesiredState, Release } from "#shared/registry/records/desired-state.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { deterministicId, groupNodeOf, nodesOfCluster } from "./scaling-groups.ts";
import type { JobStep } from "#shared/registry/records/job.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";

/** A scaling group that the leader reconciles with its desired state. Other groups change only by Senlin's actions. */
export type ReconciledGroup = ScalingGroup & { readonly desiredState: DesiredState };

export function isReconciled(cluster: ScalingGroup | undefined): cluster is ReconciledGroup {
  return cluster?.desiredState !== undefined;
}

/** Whether a change of this group, or the creation of a new one, is left to the reconciler. */
export function isReconcilable(cluster: ScalingGroup | undefined): boolean {
  return cluster === undefined || isReconciled(cluster);
}

export function isInReconciledGroup(state: Readonly<RegistryState>, instance: string): boolean {
  return isReconciled(state.scalingGroups.get(groupNodeOf(state, instance)?.cluster ?? ""));
}

export function releaseOf({ profile, desiredState: { health, since } }: ReconciledGroup): Release {
  return { profile, health, since };
}

export function isSameRelease(a: Release, b: Release | null): boolean {
  return a.profile === b?.profile && isSameHealth(a.health, b.health) && a.since === b.since;
}

export function isSameHealth(a: Release["health"], b: Release["health"]): boolean {
  return a === b || canonicalJson(a) === canonicalJson(b);
}

export function isAwaitedBy({ desiredState }: ScalingGroup, action: string | null): boolean {
  return desiredState?.waiting.some((one) => one.action === action) === true;
}

/** Whether an action with a script of its own holds the group's lock. The reconciler pauses meanwhile. */
export function isRunningScript(cluster: ScalingGroup): boolean {
  return cluster.action !== null && !isAwaitedBy(cluster, cluster.action);
}

/** Whether a node is being taken out of service, by the action that locks its group or by the reconciler. */
export function isLeaving({ id, action }: Pick<ScalingGroup, "id" | "action">, { leaving }: GroupNode) {
  return leaving !== null && (leaving === action || leaving === id);
}

/** Returns the nodes that count toward a group's size: all, except those that the reconciler has in addition. */
export function countedNodesOf(state: Pick<RegistryState, "groupNodes">, cluster: ScalingGroup) {
  const nodes = nodesOfCluster(state, cluster.id);
  if (!isReconciled(cluster)) return nodes;
  const present = nodes.filter(({ work }) => work !== "delete");
  const extra = present.filter((node) => node.leaving === cluster.id || node.due || node.isSpare);
  const dropped = extra.slice(0, Math.max(0, present.length - cluster.desired));
  return present.filter((node) => !dropped.includes(node));
}

/** A profile's or policy's ID follows from its cluster and content. That also proves that the cluster owns it. */
export function ownedId(cluster: string, { name, spec }: Pick<Profile, "name" | "spec">): string {
  return deterministicId("spec", canonicalJson([cluster, name, spec]), 0);
}

/** Whether a profile or policy was made for a group. */
export function isMadeFor(group: string, one: Pick<Profile, "id" | "name" | "spec" | "owner">): boolean {
  return one.owner === undefined ? one.id === ownedId(group, one) : one.owner === group;
}

const nodesByProfile = defineIndex(({ profile }: GroupNode) => [profile]);
const clustersBySpec = defineIndex(({ profile, desiredState, policies }: ScalingGroup) => [
  profile,
  desiredState?.stable?.profile,
  ...policies.map(({ policy }) => policy),
]);

/** Returns the IDs of the profiles and policies that were made for a group and that nothing uses any more. */
export function unusedSpecsOf(state: Readonly<RegistryState>, group: string) {
  const isUsed = (id: string): boolean =>
    clustersBySpec(state.scalingGroups).has(id) || nodesByProfile(state.groupNodes).has(id);
  const unused = (all: RegistryState["policies"]) =>
    [...all.values()].flatMap((one) => (!isUsed(one.id) && isMadeFor(group, one) ? one.id : [])).toSorted();
  return { profiles: unused(state.profiles), policies: unused(state.policies) };
}

export function ownsProfile({ profiles }: Pick<RegistryState, "profiles">, cluster: ScalingGroup): boolean {
  const profile = profiles.get(cluster.profile);
  return profile !== undefined && isMadeFor(cluster.id, profile);
}

/** Returns the scaling group that a profile was made for, if it is one of those that use it. */
export function ownerOfProfile(state: Readonly<RegistryState>, id: string): string | undefined {
  const profile = state.profiles.get(id);
  const users = new Set([
    ...clustersBySpec(state.scalingGroups)
      .get(id)
      .values()
      .map((group) => group.id),
    ...nodesByProfile(state.groupNodes)
      .get(id)
      .values()
      .map((node) => node.cluster ?? ""),
  ]);
  return profile && users.values().find((group) => isMadeFor(group, profile));
}

/** The order with which a job waits until scaling groups have carried out, or given up, what its action asked for. */
export const GroupWait = Type.Object({
  what: Type.Literal("await_groups"),
  action: Uuid,
  groups: Type.Array(Uuid, { minItems: 1 }),
});
export type GroupWait = Static<typeof GroupWait>;

export function groupWaitOf(step: JobStep | null): GroupWait | null {
  return step?.do === "plan" && Value.Check(GroupWait, step.order) ? step.order : null;
}

/** By default, a rollout has this many batches. */
const BATCHES = 4;

export const defaultBatchOf = (size: number): number => Math.max(1, Math.ceil(size / BATCHES));
