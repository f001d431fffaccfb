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

// What has to be done somewhere: the leader chooses the host when the order's turn comes, so that no two are given the same room.

/** Where it may be done: everything that is said has to hold. */
const Where = Type.Object({
  host: Type.Optional(Peer),
  /** Uuid of a node group. */
  group: Type.Optional(Uuid),
  /** Not on the host that has it now. */
  elsewhere: Type.Optional(Type.Boolean()),
  /** There if it can be, else anywhere: somebody was told so. */
  likely: Type.Optional(Peer),
  /** Its size may break the instance policy. */
  ignorePolicy: Type.Optional(Type.Boolean()),
  /** Who is to have the replica of a new one. */
  secondary: Type.Optional(Peer),
  /** Where its host does not answer, what its replica lacks is given up. */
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

/** What new instances have in common. */
const New = {
  wish: Wish,
  where: Where,
  /** By what the job's answer calls the host that it has come to. */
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
  /** With the disks of an export. */
  import_instance: kind({
    body: Type.Object({
      ...New,
      from: Type.Object({ peer: Peer, name: Type.String() }),
    }),
    work: (scene, { wish, from }, wishes) => importInstance(scene, wish, from, wishes),
  }),
  /** From another cluster. */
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
    /** `places`: those of the disks; left out, all that are lost. */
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

/** The schemas of all of them, by their names. */
export const INSTANCE_ORDERS: Readonly<Record<What, TObject>> = Object.fromEntries(
  Object.entries(KINDS).map(([what, { body }]) => [what, body]),
) as never;

/** What a dialect submits of it: the leader plans the rest. */
export function ordered(order: InstanceOrder): Omit<InstanceWork, "host"> {
  const uuid = "instance" in order ? order.instance : order.wish.uuid;
  const steps = [{ do: "plan", order, timeout_ms: PLAN_MS_MAX }] as const;
  return { steps, locks: [{ object: `instances/${uuid}` }], log: [] };
}

/** The steps that carry out an order as things are now, and how its host was chosen. */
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

/** The same in the words of an allocation. `instance`: what is to go somewhere, if it is there already. */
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
