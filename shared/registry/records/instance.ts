import { Type, type Static } from "typebox";

import { DiskFormat, DiskTemplate, InstanceKind } from "#shared/model/instances.ts";
import {
  INSTANCE_DISKS_MAX,
  INSTANCE_LONG_PARAM_CHARS_MAX,
  INSTANCE_MIB_MAX,
  INSTANCE_NICS_MAX,
  INSTANCE_PARAM_CHARS_MAX,
  INSTANCE_PARAMS_MAX,
  INSTANCE_TEXT_CHARS_MAX,
} from "#shared/registry/limits.ts";
import { At, Count, Id, Uuid } from "#shared/registry/records/fields.ts";
import { longerSince, valuesSince } from "#shared/registry/reducers/later-values.ts";

// All sizes in MiB, as in Ganeti's remote API.

const Mib = Type.Integer({ minimum: 0, maximum: INSTANCE_MIB_MAX });
const Text = Type.String({ maxLength: INSTANCE_TEXT_CHARS_MAX });
const OrNull = <S extends Type.TSchema>(schema: S) => Type.Union([schema, Type.Null()]);

const InstanceDisk = Type.Object({ uuid: Uuid, name: OrNull(Text), size: Mib });

/** A network card as it was asked for; null: nothing was said. */
export const InstanceNic = Type.Object({
  uuid: Uuid,
  name: OrNull(Text),
  mac: Type.String({ pattern: "^[0-9a-f]{2}(:[0-9a-f]{2}){5}$" }),
  ip: OrNull(Text),
  mode: OrNull(Text),
  link: OrNull(Text),
  vlan: OrNull(Text),
  /** Uuid or name of a network. */
  network: OrNull(Text),
});
export type InstanceNic = Readonly<Static<typeof InstanceNic>>;

/** Texts by their names. Everybody who may look at the cluster sees them, but for what `shownParamsOf` leaves out. */
const textsOf = (text: Type.TString) =>
  Type.Record(Type.String({ pattern: `^.{1,${INSTANCE_TEXT_CHARS_MAX}}$` }), text, {
    maxProperties: INSTANCE_PARAMS_MAX,
    additionalProperties: false,
  });
export const InstanceTexts = textsOf(Type.String({ maxLength: INSTANCE_PARAM_CHARS_MAX }));
const LongText = Type.String({ maxLength: INSTANCE_LONG_PARAM_CHARS_MAX });

/** What an instance is like; the commands that make and change one have the same fields. */
export const INSTANCE_FIELDS = {
  /** What runs: a name that hosts know (see `systems` in their configuration). */
  system: Type.String({ pattern: "^[\\w.+-]{1,64}$" }),
  /** What it may use. It is placed, and limited, by `max`. */
  memory: Type.Object({ min: Mib, max: Mib }),
  vcpus: Type.Integer({ minimum: 1, maximum: 4096 }),
  /** How much of its host's disks it keeps busy, counted in disks. */
  spindles: Type.Integer({ minimum: 0, maximum: 65_536 }),
  disks: Type.Array(InstanceDisk, { maxItems: INSTANCE_DISKS_MAX }),
  nics: Type.Array(InstanceNic, { maxItems: INSTANCE_NICS_MAX }),
  /** What its system is told when it is made and started. */
  params: textsOf(longerSince(3, INSTANCE_PARAM_CHARS_MAX, LongText)),
  /** What its owner, or another part of the cluster, notes down about it. */
  metadata: InstanceTexts,
};

/** As commands say it. */
export const KnownKind = valuesSince({ vm: 3, container: 3 }, Type.Enum([...InstanceKind.enum]));
export const KnownTemplate = valuesSince({ drbd: 3, plain: 3 }, Type.Enum([...DiskTemplate.enum]));

const Host = OrNull(Id);

/** What a second host has of the disks of an instance: see reducers/instance-replica.ts. */
const Replica = Type.Object({
  host: Id,
  /**
   * `mirrored`: it has every write that was answered. `equal`: and the instance does not run, and nothing was being written when it ended. `behind`: it
   * may lack anything.
   */
  state: Type.Enum(["behind", "mirrored", "equal"]),
  /** Index since which the two hosts are to work together anew: what either says of an earlier one counts no more. */
  epoch: Count,
  /** Index at which it was ordered; what its host had before is void. Left out once it has been whole. */
  madeAt: Type.Optional(Count),
});
export type Replica = Readonly<Static<typeof Replica>>;

/**
 * Something that the cluster keeps running on one of its hosts. Whether it does run is not here: its host tells that (HostInstances).
 *
 * Never two of it run at once. `host` alone may run it; no other may begin before that one has said that it runs there no more
 * (`instance.released`), or its lease has run out for certain.
 */
export const Instance = Type.Object({
  uuid: Id,
  /** Unique among instances, whatever its letter case. */
  name: Id,
  kind: InstanceKind,
  ...INSTANCE_FIELDS,
  diskTemplate: DiskTemplate,
  /** Of all its disks, for good. Left out: they are raw. */
  diskFormat: Type.Optional(DiskFormat),
  /** Of a virtual machine: see hypervisor-parameters.ts. Left out: nothing was said. */
  hvparams: Type.Optional(InstanceTexts),
  /** Whether it is started elsewhere when its host fails. */
  autoBalance: Type.Boolean(),
  /** In order, each once. */
  tags: Type.Array(Type.String()),
  /** `offline`: it counts for nothing, and nobody may start it before it is `down` again. */
  wanted: Type.Enum(["up", "down", "offline"]),
  /** Index of the last order to start: one that has ended by itself stays down until a newer one. */
  started: Count,
  /** Index of the last order to start anew: what runs since before ends first. 0: there was none. */
  restarted: Count,
  /** What it is given to end by itself when it is stopped. Seconds. */
  graceS: Count,
  /** Index of the last order to install it: an older first disk is replaced. */
  installed: Count,
  /** Whether its disks were made, and may hold data. Where they are missing now, they are lost, and are not made again unasked. */
  made: Type.Boolean(),
  /** It is being deleted: its host removes what it has of it, and then this record. */
  deleting: Type.Optional(Type.Literal(true)),
  /** Peer id of the only host that may run it, while that holds the lease; null: nobody may. */
  host: Host,
  /** The one before. */
  former: Host,
  /** Who takes its place as soon as it is released. */
  next: Host,
  /** Whether the former one has said that it runs there no more; false while `host` is set. */
  released: Type.Boolean(),
  /** Index of the last change of who may run it. */
  term: Count,
  /** Who still has its disks, while they are on their way to `host`, which starts it afterwards; null: they are where they belong. */
  source: Host,
  /** It is on its way to that host while it runs, since that index. */
  migration: Type.Optional(Type.Object({ to: Id, index: Count })),
  /** The migration that has brought it to `host`: what has arrived there by that one may run. */
  cameBy: Type.Optional(Count),
  replica: Type.Optional(Replica),
  createdAt: At,
  changedAt: At,
});
export type Instance = Readonly<Static<typeof Instance>>;
