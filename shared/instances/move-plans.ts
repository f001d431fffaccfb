import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { diskOwnerOf, isPinned, assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { Allocator, type PlacementConstraints } from "./host-selection.ts";
import type { ClusterView } from "./cluster-view.ts";
import {
  isHostResponsive,
  catchUpStep,
  commands,
  refusedPlan,
  DISK_TASK_TIMEOUT_MS,
  noCapacityFailure,
  hostTaskStep,
  lockOf,
  settleStep,
  START_MS_MAX,
  instancePlan,
  type InstancePlan,
} from "./job-steps.ts";
import { prepareMoveSteps } from "./image-preparation.ts";
import { stopTimeoutOf, unrequestedStopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import { instanceView } from "./status-views.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import { volumesOf } from "#shared/registry/queries/volumes.ts";
import { moveVolume } from "./volumes/move-plans.ts";

// Plans moves of instances between hosts.

export const MIGRATE_TASK = "instances.migrate";

/** Whether a VM keeps running (`live`) or is paused while its memory is migrated. */
export type MigrationMode = "live" | "non-live";
/** Options for moving an instance. Without a `migration` mode, it is stopped and then started on the new host. */
type MoveOptions = PlacementConstraints & { readonly migration?: MigrationMode };

/** Plans moving an instance to another host, whether or not its current host is responsive. */
export function moveInstance(
  view: ClusterView,
  instance: Instance,
  constraints: MoveOptions = {},
): InstancePlan {
  return movePlanner(view, assignedHostOf(instance), constraints)(instance);
}

/** Plans waiting until an instance that is assigned elsewhere has stopped on its former host, and has its disks. */
export function awaitDeparture(view: ClusterView, instance: Instance, from: MemberId): InstancePlan {
  const { uuid } = instance;
  const until = (field: string, value: MemberId | null, timeout_ms: number): StepSpec => ({
    do: "until",
    conditions: [
      {
        topic: "instances",
        id: uuid,
        is: { field, in: [value], never: field === "host" ? [from] : [], or_gone: true },
      },
    ],
    timeout_ms,
  });
  return instancePlan(uuid, null, [
    until("host", assignedHostOf(instance), releaseMsMax(view, instance)),
    until("source", null, DISK_TASK_TIMEOUT_MS),
  ]);
}

/** Plans moving all instances off a host, one per step. */
export function* evacuateHost(
  view: ClusterView,
  peer: MemberId,
  constraints: PlacementConstraints = {},
): Steps<readonly { readonly instance: Instance; readonly work: InstancePlan }[]> {
  const planMove = movePlanner(view, peer, constraints);
  const moves = [];
  for (const instance of instancesOn(view.registry, peer).instances) {
    if (assignedHostOf(instance) === peer) moves.push({ instance, work: planMove(instance) });
    yield;
  }
  return moves;
}

/** Returns a function that plans moving one instance off this host, counting the earlier ones as moved. */
function movePlanner(
  view: ClusterView,
  peer: MemberId | null,
  constraints: MoveOptions,
): (instance: Instance) => InstancePlan {
  const from = view.registry.members.get(peer ?? "") ?? null;
  const isSourceReachable = from !== null && isHostResponsive(view, from);
  const allocator = new Allocator(view, {
    without: new Set([peer ?? ""]),
    ignorePolicy: true,
    ...constraints,
    // A lagging disk replica is acceptable: a responsive source host resyncs it before the instance moves.
    ...(isSourceReachable && { evenIfBehind: true }),
  });
  return (instance) => {
    const { uuid, name, replica, made } = instance;
    // Own volumes without a replica are copied with the instance's other files.
    const volume = volumesOf(view.registry, instance).find(
      (one) => one.name !== undefined || one.replica !== undefined,
    );
    if (volume !== undefined) return { ...moveVolume(view, volume, constraints), locks: [lockOf(uuid)] };
    // Local disks must be copied, which requires their host to be responsive.
    if (!isSourceReachable && isPinned(instance) && made) {
      const where =
        from === null ? "a host that has left the cluster" : `${from.name}, which is not responding`;
      const reason = `the instance's disks are on ${where}; bring that host back, or create empty disks with \`muster instances rebuild\``;
      return refusedPlan(`move ${name}`, reason);
    }
    const allocation = allocator.place(instance);
    if (allocation.host === null) return noCapacityFailure(name, allocation);
    if (isBeyondReach(view, instance))
      return instancePlan(
        uuid,
        allocation.host,
        [commands({ type: "instance.abandon", uuid, term: instance.term })],
        [`${name} may still run on its host, so its scaling group replaces it with a new instance`],
      );
    const trusted = constraints.evenIfBehind === true ? [commands({ type: "instance.trust", uuid })] : [];
    const before =
      replica === undefined || !made ? [] : isSourceReachable ? [catchUpStep(uuid, from)] : trusted;
    const { migration: mode } = constraints;
    const to = allocation.host;
    const steps = !isSourceReachable
      ? coldMoveSteps(view, instance, to)
      : mode !== undefined && canMigrate(view, instance)
        ? migrationSteps(instance, { from, to, mode })
        : plannedMoveSteps(view, instance, { from, to });
    return instancePlan(uuid, allocation.host, [...before, ...steps], allocation.log);
  };
}

/** Whether an instance is unfenced on a host that does not respond. Only that host could release it. */
function isBeyondReach(view: ClusterView, instance: Instance): boolean {
  const holder = view.registry.members.get(diskOwnerOf(instance) ?? "");
  return instance.unfencedAt !== undefined && (holder === undefined || !isHostResponsive(view, holder));
}

/** Returns whether an instance appears to be a running VM whose memory can be migrated. */
export function canMigrate(view: ClusterView, instance: Instance): boolean {
  const { kind, wanted: desired } = instance;
  if (!INSTANCE_KINDS[kind].isVm || desired !== "up") return false;
  const { host, report } = instanceView(view, instance);
  // A VM without a status report counts as migratable, since it may have only just arrived on its host.
  return (
    host !== null && isHostResponsive(view, host) && report?.state !== "ended" && report?.state !== "failed"
  );
}

export function migrationSteps(
  { uuid }: Instance,
  { from, to, mode }: { readonly from: Member; readonly to: Member; readonly mode: MigrationMode },
): StepSpec[] {
  return [
    commands({ type: "instance.migrate", uuid, to: to.peer }),
    hostTaskStep(MIGRATE_TASK, from, { uuid, mode }, DISK_TASK_TIMEOUT_MS),
    settleStep(uuid, to, START_MS_MAX),
  ];
}

/** How long a host may take to stop an instance that moves. A stop that was requested earlier keeps its own time. */
function releaseMsMax({ registry }: ClusterView, instance: Instance): number {
  return START_MS_MAX + Math.max(instance.graceS, unrequestedStopTimeoutOf(registry, instance)) * 1000;
}

/**
 * Moves an instance off a host that responds. The target first prepares its image, and a reservation keeps other plans
 * off that capacity meanwhile.
 */
function plannedMoveSteps(
  view: ClusterView,
  instance: Instance,
  { from, to }: { readonly from: Member; readonly to: Member },
): readonly StepSpec[] {
  const { uuid, wanted: desired, unfencedAt } = instance;
  const preparation = prepareMoveSteps(view, instance, to);
  // A released instance loses its lease, and the fence would kill it before its stop timeout ends.
  const hasLease = unfencedAt === undefined && !isPinned(instance);
  const stopsFirst = hasLease && stopTimeoutOf(view.registry, instance) !== undefined;
  if (desired !== "up" || (preparation.length === 0 && !stopsFirst)) return coldMoveSteps(view, instance, to);
  const reserve = { type: "instance.reserve", uuid, host: to.peer } as const;
  const start = stopsFirst ? [{ type: "instance.start", uuid } as const] : [];
  const stop = [
    commands({ type: "instance.stop", uuid }, reserve),
    settleStep(uuid, from, releaseMsMax(view, instance)),
  ];
  return [
    commands(reserve),
    ...preparation,
    ...(stopsFirst ? stop : []),
    commands({ type: "instance.release", uuid, next: to.peer }, ...start),
    { do: "commands", commands: [{ ...reserve, host: null }, ...start], only: "rollback" },
    ...arrivalSteps(view, instance, to),
  ];
}

export function coldMoveSteps(view: ClusterView, instance: Instance, host: Member): StepSpec[] {
  const release = commands({ type: "instance.release", uuid: instance.uuid, next: host.peer });
  return [release, ...arrivalSteps(view, instance, host)];
}

function arrivalSteps(view: ClusterView, instance: Instance, host: Member): StepSpec[] {
  const { uuid } = instance;
  return [
    {
      do: "until",
      conditions: [{ topic: "instances", id: uuid, is: { field: "host", in: [host.peer] } }],
      timeout_ms: releaseMsMax(view, instance),
    },
    settleStep(uuid, host, DISK_TASK_TIMEOUT_MS),
  ];
}
