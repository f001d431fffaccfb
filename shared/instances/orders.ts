import { Type, type Static, type TObject } from "typebox";

import type { StepWish } from "#shared/jobs/wish.ts";
import { INSTANCE_NICS_MAX } from "#shared/registry/limits.ts";
import { groupOf } from "#shared/registry/queries/groups.ts";
import { placeOf } from "#shared/registry/queries/instances.ts";
import { Peer, Uuid } from "#shared/registry/records/fields.ts";
import { InstanceNic, type Instance } from "#shared/registry/records/instance.ts";
import { instanceRules } from "#shared/registry/reducers/instance.ts";
import type { Wishes } from "./allocation.ts";
import { moveInstance } from "./moves.ts";
import { receiveInstance } from "./remote.ts";
import { replaceDisks, REPLACEMENTS } from "./replacing.ts";
import type { Scene } from "./scene.ts";
import { failing, PLAN_MS_MAX, type InstanceWork } from "./steps.ts";
import { createInstance, importInstance, remakeDisks, type NewInstance } from "./work.ts";

// Instance orders that need a host. The leader chooses it when the order is due, so that capacity is never allocated
// twice.

/** Placement constraints, all of which must hold. */
const Where = Type.Object({
  host: Type.Optional(Peer),
  /** UUID of a node group. */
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
export type Where = Readonly<Static<typeof Where>>;

const {
  host: _host,
  memory_room: _room,
  secondary: _secondary,
  nics: _nics,
  ...said
} = instanceRules["instance.create"].body.properties;
const { mac, ...card } = InstanceNic.properties;
const Nic = Type.Object({ ...card, mac: Type.Union([mac, Type.Null()]) });
const Wish = Type.Unsafe<NewInstance>(
  Type.Object({ ...said, nics: Type.Array(Nic, { maxItems: INSTANCE_NICS_MAX }) }),
);

/** Fields common to the orders that create an instance. */
const New = {
  wish: Wish,
  where: Where,
  /** Whether the job's result identifies the chosen host by name or by UUID. */
  tells: Type.Enum(["name", "uuid"]),
};

interface Kind<S extends TObject = TObject> {
  readonly body: S;
  readonly work: (scene: Scene, order: Static<S>, wishes: Wishes) => InstanceWork;
}

const kind = <S extends TObject>(one: Kind<S>): Kind<S> => one;

const KINDS = {
  create_instance: kind({
    body: Type.Object(New),
    work: (scene, { wish }, wishes) => createInstance(scene, wish, wishes),
  }),
  /** Creates an instance from an export's disks. */
  import_instance: kind({
    body: Type.Object({
      ...New,
      from: Type.Object({ peer: Peer, name: Type.String() }),
    }),
    work: (scene, { wish, from }, wishes) => importInstance(scene, wish, from, wishes),
  }),
  /** Receives an instance from another cluster. */
  receive_instance: kind({
    body: Type.Object({
      ...New,
      origin: Type.Object({ handshake: Type.Unknown(), certificate: Type.String() }),
    }),
    work: (scene, { wish, origin }, wishes) => receiveInstance(scene, wish, origin, wishes),
  }),
  move_instance: kind({
    body: Type.Object({
      instance: Uuid,
      where: Where,
      migration: Type.Optional(Type.Enum(["live", "non-live"])),
    }),
    work: (scene, { instance, migration }, wishes) =>
      withInstance(scene, instance, (known) =>
        moveInstance(scene, known, { ...wishes, ...(migration && { migration }) }),
      ),
  }),
  replace_disks: kind({
    body: Type.Object({ instance: Uuid, where: Where, mode: Type.Enum([...REPLACEMENTS]) }),
    work: (scene, { instance, mode }, wishes) =>
      withInstance(scene, instance, (known) => replaceDisks(scene, known, mode, wishes)),
  }),
  remake_disks: kind({
    /** `places` lists disk indexes. If omitted, all lost disks are recreated. */
    body: Type.Object({
      instance: Uuid,
      where: Where,
      places: Type.Optional(Type.Array(Type.Integer({ minimum: 0 }))),
    }),
    work: (scene, { instance, places }, wishes) =>
      withInstance(scene, instance, (known) =>
        remakeDisks(scene, known, { ...wishes, ...(places === undefined ? {} : { places }) }),
      ),
  }),
};

type What = keyof typeof KINDS;
export type InstanceOrder = {
  readonly [W in What]: { readonly what: W } & Static<(typeof KINDS)[W]["body"]>;
}[What];

/** The schema of each instance order, by kind. */
export const INSTANCE_ORDERS: Readonly<Record<What, TObject>> = Object.fromEntries(
  Object.entries(KINDS).map(([what, { body }]) => [what, body]),
) as never;

/** Wraps an order in the single step that a dialect submits and the leader expands. */
export function ordered(order: InstanceOrder): Omit<InstanceWork, "host"> {
  const uuid = "instance" in order ? order.instance : order.wish.uuid;
  const steps = [{ do: "plan", order, timeout_ms: PLAN_MS_MAX }] as const;
  return { steps, locks: [{ object: `instances/${uuid}` }], log: [] };
}

/** Expands an order into steps based on the current state, with log lines that explain the choice of host. */
export function instanceSteps(scene: Scene, order: InstanceOrder): Pick<InstanceWork, "steps" | "log"> {
  const { work } = KINDS[order.what] as unknown as Kind;
  const { likely, ...where } = order.where;
  const at = "instance" in order ? scene.registry.instances.get(order.instance) : undefined;
  const wishes = wishesOf(scene, where, at);
  const told = likely === undefined ? null : work(scene, order, { ...wishes, among: new Set([likely]) });
  const { steps, log, host } = told === null || told.host === null ? work(scene, order, wishes) : told;
  const answer: readonly StepWish[] =
    "tells" in order && host !== null ? [{ do: "answer", result: [host[order.tells]] }] : [];
  return { steps: [...steps, ...answer], log };
}

/** Converts a placement request to allocator constraints. `instance` is the one to place, if it already exists. */
export function wishesOf({ registry }: Scene, where: Where, instance?: Instance): Wishes {
  const { host, group, elsewhere = false, ignorePolicy, secondary, evenIfBehind } = where;
  const at = instance === undefined ? null : placeOf(instance);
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
  { registry }: Scene,
  uuid: string,
  work: (instance: Instance) => InstanceWork,
): InstanceWork {
  const known = registry.instances.get(uuid);
  return known === undefined
    ? failing({ kind: "instance_not_found", facts: { instance: uuid } })
    : work(known);
}
