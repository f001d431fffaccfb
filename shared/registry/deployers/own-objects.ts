import type { Refusal } from "#shared/errors/kinds.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { isInScope, objectsIn, type DeployScope } from "#shared/model/user-roles.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { User } from "#shared/registry/records/user.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { instanceNamed, isStandalone } from "#shared/registry/queries/instances.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { clustersNamed, groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { runOf, taskNamed } from "#shared/registry/queries/tasks.ts";
import type { Run, Task } from "#shared/registry/records/task.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";

// Which objects are a deployer's. Reducers use these functions: they are rules of level 6.

type State = Readonly<RegistryState>;

export interface Deployer {
  readonly name: string;
  readonly uid: number;
  readonly scope: DeployScope;
}

/** Returns null for a user with another role. */
export function deployerOf(user: Pick<User, "name" | "uid" | "role" | "deploys">): Deployer | null {
  return user.role === "deployer" ? { name: user.name, uid: user.uid, scope: user.deploys ?? {} } : null;
}

/** A cluster of the Senlin API may have any name, even that of a native group, so none is a deployer's. */
export function ownsGroup({ scope }: Deployer, group: ScalingGroup | undefined): boolean {
  return isReconciled(group) && isInScope(scope, "scaling_groups", group.name);
}

/** Whether an instance is named in the scope, belongs to such a group, or runs a command for one of its objects. */
export function ownsInstance(state: State, deployer: Deployer, instance: Instance): boolean {
  if (isStandalone(instance)) return isInScope(deployer.scope, "instances", instance.name);
  const owner = runOf(state, instance.uuid)?.owner ?? runOwnerOf(instance);
  return owner === undefined
    ? ownsGroup(deployer, state.scalingGroups.get(groupNodeOf(state, instance.uuid)?.cluster ?? ""))
    : ownsRun(state, deployer, { owner });
}

/** Whether a name that does not say its kind, as a site's, can only mean the deployer's objects. */
export function ownsAllNamed(state: State, deployer: Deployer, name: string): boolean {
  const instance = instanceNamed(state, name);
  const owned = [
    ...clustersNamed(state, name).map((group) => ownsGroup(deployer, group)),
    ...(instance && isStandalone(instance) ? [ownsInstance(state, deployer, instance)] : []),
  ];
  return owned.length > 0 && owned.every(Boolean);
}

export function ownsRun(state: State, deployer: Deployer, { owner }: Pick<Run, "owner">): boolean {
  if (owner.kind === "task") return isInScope(deployer.scope, "tasks", owner.name);
  return owner.kind === "release" && owner.workload === "instance"
    ? ownStandaloneInstances(state, deployer).some(({ uuid }) => uuid === owner.id)
    : ownsGroup(deployer, state.scalingGroups.get(owner.id));
}

export function ownTasks(state: State, { scope }: Deployer): Task[] {
  return (scope.tasks ?? []).flatMap((name) => taskNamed(state, name) ?? []);
}

export function ownGroups(state: State, deployer: Deployer): ScalingGroup[] {
  const named = (deployer.scope.scaling_groups ?? []).flatMap((name) => clustersNamed(state, name));
  return named.filter((group) => ownsGroup(deployer, group));
}

export function ownStandaloneInstances(state: State, { scope }: Deployer): Instance[] {
  return (scope.instances ?? []).flatMap((name) => instanceNamed(state, name) ?? []).filter(isStandalone);
}

/** The refusal of an action, such as `change database shop`, on an object that is not the deployer's. */
export function outOfScope({ name, scope }: Deployer, action: string): Refusal {
  const objects = objectsIn(scope);
  const limit = objects.length === 0 ? "has no objects" : `is limited to ${formatNameList(objects)}`;
  return { kind: "forbidden", facts: { needs: `${action}: the deployer ${name} ${limit}` } };
}
