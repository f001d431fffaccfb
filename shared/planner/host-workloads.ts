import { databaseSteps } from "#shared/databases/plans/plan-dispatch.ts";
import { lockOf } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { switchoverStep } from "#shared/databases/plans/switchover.ts";
import { balancingOf } from "#shared/scaling-groups/effective-policies.ts";
import { healthCheckOf } from "#shared/scaling-groups/health-check.ts";
import { batchOf } from "#shared/scaling-groups/reconciler/group-spec.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { moveOperation } from "#shared/instances/host-evacuation.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { moveVolume } from "#shared/instances/volumes/move-plans.ts";
import { evacuateHost } from "#shared/instances/move-plans.ts";
import type { OperationPlan } from "#shared/jobs/operation-plan.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { volumeSetsOf, volumesOn, type NamedVolume } from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";

// What a drain moves off a host, and by which job.

const MIGRATE = { where: {}, migration: "live", restartName: "OP_INSTANCE_MIGRATE" } as const;

export interface Workload {
  readonly kind: "primary" | "instance" | "volume";
  /** The UUID of the replica set, instance or volume. */
  readonly id: string;
  readonly name: string;
}

/** A workload, with the operation that moves it. */
export interface Movable extends Workload {
  readonly move: () => OperationPlan;
}

/** Returns a host's primaries, then its instances, and then the volumes that no instance takes along. */
export function workloadsOn(view: ClusterView, host: MemberId, keepsInstances: boolean): readonly Movable[] {
  if (keepsInstances) return primariesOn(view, host);
  const instances = [...view.registry.instances.values()]
    .filter((one) => dependsOn(one, host))
    .sort((a, b) => byText(a.name, b.name));
  return [
    ...primariesOn(view, host),
    ...instances.map((one) => movableInstance(view, one, host)),
    ...unusedVolumesOn(view, host).map(movableVolume),
  ];
}

/** The moves of the instances and volumes that fit on another host now, for a dry run. */
export function* possibleMoves(view: ClusterView, host: MemberId): Steps<readonly OperationPlan[]> {
  const sets = volumeSetsOf(view.registry, volumesOn(view.registry, host).owned);
  // The users of a volume move together, so one of them stands for all.
  const followers = new Set(sets.flatMap(({ users }) => users.filter(takesVolumesAlong).slice(1)));
  const possible = (yield* evacuateHost(view, host)).filter(
    ({ instance, work }) => work.host !== null && !followers.has(instance),
  );
  const volumes = unusedVolumesOn(view, host).filter((one) => moveVolume(view, one).host !== null);
  return [
    ...possible.map((move) => moveOperation(view, move, MIGRATE)),
    ...volumes.map((one) => movableVolume(one).move()),
  ];
}

/** Returns the workload that a job of `Movable.move` is about. */
export function workloadOf({ ops: [op] }: Job): Workload {
  const { replicaset, volume, name, instance_uuid: uuid, instance_name: instance } = op?.params ?? {};
  if (typeof volume === "string") return { kind: "volume", id: volume, name: String(name) };
  return typeof replicaset === "string"
    ? { kind: "primary", id: replicaset, name: String(name) }
    : { kind: "instance", id: String(uuid), name: String(instance) };
}

/** Returns an instance's scaling group, if that limits how many of its members have a move in progress. */
export function moveLimitOf(
  registry: Readonly<RegistryState>,
  instance: string,
): { readonly group: string; readonly max: number } | null {
  const node = groupNodeOf(registry, instance);
  const group = registry.scalingGroups.get(node?.cluster ?? "");
  if (node === undefined || group === undefined) return null;
  const { id } = group;
  if (!isReconciled(group)) return balancingOf(registry, id) === null ? null : { group: id, max: 1 };
  // With a health check, the reconciler admits one batch at a time. While the next one waits, the spares stay.
  return { group: id, max: batchOf(registry, group) * (healthCheckOf(registry, node) === null ? 1 : 2) };
}

/** Includes an instance that is still migrating to the host, stopping on it, or copying its disks from it. */
function dependsOn(instance: Instance, peer: MemberId): boolean {
  const { host, former, released, source, migration, deleting } = instance;
  const isStopping = host === null && former === peer && !released;
  return !deleting && (isStopping || [assignedHostOf(instance), source, migration?.to].includes(peer));
}

function movableInstance(view: ClusterView, instance: Instance, from: MemberId): Movable {
  const { uuid: id, name } = instance;
  const move = (): OperationPlan => {
    const operation = moveOperation(view, { instance, work: { host: null } }, { ...MIGRATE, from });
    return { ...operation, params: { ...operation.params, instance_uuid: id } };
  };
  return { kind: "instance", id, name, move };
}

/** A drain only waits for a one-off instance. */
const takesVolumesAlong = (user: Instance): boolean => !user.deleting && runOwnerOf(user) === undefined;

/** Returns one named volume for each of a host's sets that no instance's move takes along. */
function unusedVolumesOn({ registry }: ClusterView, peer: MemberId): NamedVolume[] {
  return volumeSetsOf(registry, volumesOn(registry, peer).owned)
    .filter(({ users }) => !users.some(takesVolumesAlong))
    .flatMap(({ volumes }) => volumes.find((one): one is NamedVolume => one.name !== undefined) ?? []);
}

function movableVolume({ id, name }: NamedVolume): Movable {
  const move = (): OperationPlan => ({
    name: "VOLUME_MOVE",
    params: { name, volume: id },
    ...planOnLeader({ what: "move_volume", volume: id, where: {} }),
  });
  return { kind: "volume", id, name, move };
}

/**
 * The leader also moves primaries off a drained host by itself. So a switchover is planned at once, for this primary
 * only, and one that has already begun is awaited.
 */
function primariesOn(view: ClusterView, peer: MemberId): readonly Movable[] {
  return [...view.registry.masters.values()].flatMap(({ replicaset, host, node, former, next }) => {
    const database = databaseOf(view.registry, replicaset);
    const primary = node ?? (next === null ? null : former);
    if (host !== peer || primary === null || database === undefined || database.source !== null) return [];
    const { name } = database;
    const to = database.replicas.map(({ uuid }) => uuid).filter((uuid) => uuid !== primary);
    const move = (): OperationPlan => ({
      name: "SWITCH_DATABASE",
      params: { name, replicaset },
      locks: [lockOf(replicaset)],
      steps:
        node === null
          ? [switchoverStep(peer, { replicaset, node: primary, to })]
          : databaseSteps(view, { what: "switch_database", replicaset }).steps,
    });
    return { kind: "primary", id: replicaset, name, move } as const;
  });
}
