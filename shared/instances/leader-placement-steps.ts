import { Type, type Static, type TObject } from "typebox";

import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { INSTANCE_NICS_MAX } from "#shared/registry/limits.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { InstanceNic, type Instance } from "#shared/registry/records/instance.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { instanceRules } from "#shared/registry/reducers/instance.ts";
import { ReleaseOwner } from "#shared/model/one-off-instances.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { awaitOneOff, runBeforeRelease } from "./before-release-plans.ts";
import type { PlacementConstraints } from "./host-selection.ts";
import { awaitDeparture, moveInstance } from "./move-plans.ts";
import { receiveInstance } from "./cross-cluster-moves.ts";
import { replaceDisks, REPLACE_DISKS_MODES } from "./rebuild-disk-mirror.ts";
import type { ClusterView } from "./cluster-view.ts";
import { whyReservedPortOfInstance } from "./reserved-ports.ts";
import {
  failedPlan,
  instancePlan,
  lockOf,
  PLAN_MS_MAX,
  refusedPlan,
  type InstancePlan,
} from "./job-steps.ts";
import { createInstance, importInstance, recreateDisks, type NewInstance } from "./operation-plans.ts";
import { restoreVolume, VolumeSource } from "./volumes/backup-plans.ts";
import { moveVolume } from "./volumes/move-plans.ts";

// Instance orders that need a host. The leader chooses it when the order is due, so that capacity is never allocated
// twice.

/** Placement constraints, all of which must hold. */
const PlacementRequest = Type.Object({
  host: Type.Optional(Peer),
  /** UUID of the node group to place the instance in. */
  group: Type.Optional(Uuid),
  /** Excludes the instance's current host. */
  elsewhere: Type.Optional(Type.Boolean()),
  /** A preferred host that was already reported to the client. Another is used if it does not fit. */
  likely: Type.Optional(Peer),
  /** Allows an instance size that violates the instance policy. */
  ignorePolicy: Type.Optional(Type.Boolean()),
  /** The host for a new instance's disk replica. */
  secondary: Type.Optional(Peer),
  /** If the current host is unresponsive, accepts losing the writes that the replica lacks. */
  evenIfBehind: Type.Optional(Type.Boolean()),
});
export type PlacementRequest = Readonly<Static<typeof PlacementRequest>>;

const {
  host: _host,
  memory_room: _room,
  secondary: _secondary,
  cpu_model: _cpuModel,
  nics: _nics,
  ...createFields
} = instanceRules["instance.create"].body.properties;
const { mac, ...nicFields } = InstanceNic.properties;
const Nic = Type.Object({ ...nicFields, mac: Type.Union([mac, Type.Null()]) });
const NewInstanceSchema = Type.Unsafe<NewInstance>(
  Type.Object({ ...createFields, nics: Type.Array(Nic, { maxItems: INSTANCE_NICS_MAX }) }),
);

const NewInstanceFields = {
  wish: NewInstanceSchema,
  where: PlacementRequest,
  /** Whether the job's result identifies the chosen host by name or by UUID. */
  tells: Type.Enum(["name", "uuid"]),
};

interface Kind<S extends TObject = TObject> {
  readonly body: S;
  readonly plan: (view: ClusterView, order: Static<S>, constraints: PlacementConstraints) => InstancePlan;
}

const kind = <S extends TObject>(one: Kind<S>): Kind<S> => one;

const KINDS = {
  create_instance: kind({
    body: Type.Object(NewInstanceFields),
    plan: (view, { wish: spec }, constraints) => {
      const reserved = whyReservedPortOfInstance(view, spec, constraints.among);
      return reserved === null
        ? createInstance(view, spec, constraints)
        : refusedPlan(`create ${spec.name}`, reserved);
    },
  }),
  run_before_release: kind({
    body: Type.Object({
      wish: NewInstanceSchema,
      where: PlacementRequest,
      timeout_s: Type.Integer(),
      /** Absent in the orders of 0.6.0. */
      owner: Type.Optional(ReleaseOwner),
    }),
    plan: runBeforeRelease,
  }),
  import_instance: kind({
    body: Type.Object({
      ...NewInstanceFields,
      from: Type.Object({
        peer: Peer,
        name: Type.String(),
        isBackup: Type.Optional(Type.Boolean()),
        authenticated: Type.Optional(Type.Boolean()),
      }),
    }),
    plan: (view, { wish: spec, from }, constraints) => importInstance(view, spec, from, constraints),
  }),
  /** Receives an instance from another cluster. */
  receive_instance: kind({
    body: Type.Object({
      ...NewInstanceFields,
      origin: Type.Object({ handshake: Type.Unknown(), certificate: Type.String() }),
    }),
    plan: (view, { wish: spec, origin }, constraints) => receiveInstance(view, spec, origin, constraints),
  }),
  move_instance: kind({
    body: Type.Object({
      instance: Uuid,
      where: PlacementRequest,
      migration: Type.Optional(Type.Enum(["live", "non-live"])),
      /** If the instance is already leaving this host, the job only waits. Leaders before level 5 ignore the field. */
      from: Type.Optional(Peer),
    }),
    plan: (view, { instance, migration, from }, constraints) =>
      withInstance(view, instance, (known) => {
        if (runOwnerOf(known) !== undefined) return awaitOneOff(known);
        return from === undefined || assignedHostOf(known) === from
          ? moveInstance(view, known, { ...constraints, ...(migration && { migration }) })
          : awaitDeparture(view, known, from);
      }),
  }),
  move_volume: kind({
    body: Type.Object({ volume: Uuid, where: PlacementRequest }),
    plan: (view, { volume: id }, constraints) =>
      withVolume(view, id, (volume) => {
        const isThere = constraints.among?.has(volume.host) === true;
        return isThere ? instancePlan(id, null, []) : moveVolume(view, volume, constraints);
      }),
  }),
  restore_volume: kind({
    body: Type.Object({ volume: Uuid, where: PlacementRequest, backup: Type.Optional(VolumeSource) }),
    plan: (view, { volume: id, backup }) =>
      withVolume(view, id, (volume) => restoreVolume(view, volume, backup)),
  }),
  replace_disks: kind({
    body: Type.Object({ instance: Uuid, where: PlacementRequest, mode: Type.Enum([...REPLACE_DISKS_MODES]) }),
    plan: (view, { instance, mode }, constraints) =>
      withInstance(view, instance, (known) => replaceDisks(view, known, mode, constraints)),
  }),
  remake_disks: kind({
    /** `places` lists the indexes of the disks to recreate. If omitted, all lost disks are recreated. */
    body: Type.Object({
      instance: Uuid,
      where: PlacementRequest,
      places: Type.Optional(Type.Array(Type.Integer({ minimum: 0 }))),
    }),
    plan: (view, { instance, places }, constraints) =>
      withInstance(view, instance, (known) =>
        recreateDisks(view, known, { ...constraints, ...(places === undefined ? {} : { places }) }),
      ),
  }),
};

type OrderKindName = keyof typeof KINDS;
export type InstanceOrder = {
  readonly [W in OrderKindName]: { readonly what: W } & Static<(typeof KINDS)[W]["body"]>;
}[OrderKindName];

export const INSTANCE_ORDERS: Readonly<Record<OrderKindName, TObject>> = Object.fromEntries(
  Object.entries(KINDS).map(([what, { body }]) => [what, body]),
) as never;

/** Wraps an instance operation in the single job step that an API dialect submits and the leader expands. */
export function planOnLeader(order: InstanceOrder): Omit<InstancePlan, "host"> {
  const uuid = "instance" in order ? order.instance : "volume" in order ? order.volume : order.wish.uuid;
  const steps = [{ do: "plan", order, timeout_ms: PLAN_MS_MAX }] as const;
  return { steps, locks: [lockOf(uuid)], log: [] };
}

/** Expands an instance operation into job steps for the current state, with log lines on the choice of host. */
export function instanceSteps(view: ClusterView, order: InstanceOrder): Pick<InstancePlan, "steps" | "log"> {
  const { plan } = KINDS[order.what] as unknown as Kind;
  const { likely, ...where } = order.where;
  const at = "instance" in order ? view.registry.instances.get(order.instance) : undefined;
  const constraints = constraintsOf(view, where, at);
  const preferred =
    likely === undefined ? null : plan(view, order, { ...constraints, among: new Set([likely]) });
  const { steps, log, host } =
    preferred === null || preferred.host === null ? plan(view, order, constraints) : preferred;
  const resultSteps: readonly StepSpec[] =
    "tells" in order && host !== null ? [{ do: "answer", result: [host[order.tells]] }] : [];
  return { steps: [...steps, ...resultSteps], log };
}

/** Converts a placement request to allocator constraints. `instance` is the one to place, if it already exists. */
export function constraintsOf(
  { registry }: ClusterView,
  where: PlacementRequest,
  instance?: Instance,
): PlacementConstraints {
  const { host, group, elsewhere = false, ignorePolicy, secondary, evenIfBehind } = where;
  const at = instance === undefined ? null : assignedHostOf(instance);
  const isLimited = host !== undefined || group !== undefined || elsewhere;
  const among = [...registry.members.values()].filter(
    (member) =>
      (host === undefined || member.peer === host) &&
      (group === undefined || groupOf(registry, member)?.uuid === group) &&
      !(elsewhere && member.peer === at),
  );
  return {
    ...(isLimited && { among: new Set(among.map(({ peer }) => peer)) }),
    ...(ignorePolicy === undefined ? {} : { ignorePolicy }),
    ...(secondary !== undefined && { secondary }),
    ...(evenIfBehind === true && { evenIfBehind }),
  };
}

function withInstance(
  { registry }: ClusterView,
  uuid: string,
  plan: (instance: Instance) => InstancePlan,
): InstancePlan {
  const known = registry.instances.get(uuid);
  return known === undefined
    ? failedPlan({ kind: "instance_not_found", facts: { instance: uuid } })
    : plan(known);
}

function withVolume(
  { registry }: ClusterView,
  id: string,
  plan: (volume: Volume) => InstancePlan,
): InstancePlan {
  const known = registry.volumes.get(id);
  return known === undefined
    ? failedPlan({ kind: "not_found", facts: { what: `the volume ${id}` } })
    : plan(known);
}
