import { Type, type Static } from "typebox";

// What hosts say of the instances on them, and what they offer. Host-owned, gossiped. All sizes in MiB.

/** Instances of one host. */
export const INSTANCES_PER_HOST_MAX = 512;
/** Exports that one host tells of. */
export const EXPORTS_PER_HOST_MAX = 512;
/** Kinds of programs that one host offers. */
export const SYSTEMS_PER_HOST_MAX = 256;
/** What is told of why an instance does not run, and of what its program said last. */
export const INSTANCE_WHY_CHARS_MAX = 200;
export const INSTANCE_SAID_CHARS_MAX = 400;
/** Instances of one host of which it tells what they said last: those that are down at once are few, or all say the same. */
export const INSTANCES_QUOTED_MAX = 64;

/** What runs an instance: a program of the host, QEMU, a runtime for containers, or nothing at all, for trying things out. */
export const InstanceKind = Type.Enum(["process", "vm", "container", "fake"]);
export type InstanceKind = Static<typeof InstanceKind>;

/** Where its disks are: nowhere, in files of its host, in a folder that several hosts share, on two hosts, or in volumes of its host (Ganeti remote API: `disk_template`). */
export const DiskTemplate = Type.Enum(["diskless", "file", "sharedfile", "drbd", "plain"]);
export type DiskTemplate = Static<typeof DiskTemplate>;

/** Of the files that are the disks of a virtual machine, where they are not raw. */
export const DiskFormat = Type.Literal("qcow2");
/** What a disk is on its host. */
export type DiskForm = "raw" | Static<typeof DiskFormat> | "volume";
/** A volume is a multiple of this: an extent, as LVM makes them unless it is told otherwise. */
export const EXTENT_MIB = 4;

interface InstanceKindTraits {
  readonly prints: boolean;
  /** Its first disk gets an image. */
  readonly isGuest: boolean;
  /** It has a serial port, a screen and `hvparams`, gets and loses devices while it runs, and can take its memory to another host. */
  readonly isMachine: boolean;
}

/** What differs between them. How each kind is run is in agent/instances/drivers-of-host.ts. */
export const INSTANCE_KINDS: Readonly<Record<InstanceKind, InstanceKindTraits>> = {
  process: { prints: true, isGuest: false, isMachine: false },
  vm: { prints: true, isGuest: true, isMachine: true },
  container: { prints: true, isGuest: true, isMachine: false },
  fake: { prints: false, isGuest: false, isMachine: false },
};

interface DiskTemplateTraits {
  readonly hasDisks: boolean;
  /** In the folder that several hosts have, where others are on the instance's own host. */
  readonly isShared: boolean;
  /** A second host has a replica. */
  readonly isMirrored: boolean;
  /** Each is a logical volume of LVM, where others are files. */
  readonly inVolumes: boolean;
  /** They can have a DiskFormat. */
  readonly hasFormats: boolean;
}

export const DISK_TEMPLATES: Readonly<Record<DiskTemplate, DiskTemplateTraits>> = {
  diskless: { hasDisks: false, isShared: false, isMirrored: false, inVolumes: false, hasFormats: false },
  file: { hasDisks: true, isShared: false, isMirrored: false, inVolumes: false, hasFormats: true },
  sharedfile: { hasDisks: true, isShared: true, isMirrored: false, inVolumes: false, hasFormats: true },
  drbd: { hasDisks: true, isShared: false, isMirrored: true, inVolumes: false, hasFormats: false },
  plain: { hasDisks: true, isShared: false, isMirrored: false, inVolumes: true, hasFormats: false },
};

/** By what the registry says, never by what is in them. */
export function formOf(instance: {
  readonly diskTemplate: DiskTemplate;
  readonly diskFormat?: Static<typeof DiskFormat>;
}): DiskForm {
  return DISK_TEMPLATES[instance.diskTemplate].inVolumes ? "volume" : (instance.diskFormat ?? "raw");
}

const Text = Type.String({ maxLength: 128 });
const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });

/** Something that a host can run; its configuration says how. Ganeti calls it an OS. */
const OfferedSystem = Type.Object({
  name: Text,
  kind: InstanceKind,
  /** Its host has no KVM: guests are many times slower there. */
  emulated: Type.Optional(Type.Literal(true)),
  /** It is one of Ganeti's OS definitions, which its host can ask whether it takes some parameters. */
  verifies: Type.Optional(Type.Literal(true)),
});

/**
 * How an instance is. `ended`: by itself, and well; it stays down until somebody starts it. `failed`: it ought to run and does not; its host
 * goes on trying.
 */
const InstanceState = Type.Enum(["making", "starting", "up", "stopping", "down", "ended", "failed"]);

/** How the program of an instance has ended when nobody had asked it to. */
export const InstanceEnd = Type.Object({
  /** In words. */
  why: Type.String({ maxLength: INSTANCE_WHY_CHARS_MAX }),
  /** Left out: a signal has ended it, or nobody knows. */
  code: Type.Optional(Type.Integer()),
  /** Milliseconds since 1970, by its host's clock. */
  at: Count,
  /** The end of what it has printed. */
  said: Type.String({ maxLength: INSTANCE_SAID_CHARS_MAX }),
});
export type InstanceEnd = Readonly<Static<typeof InstanceEnd>>;

export const InstanceReport = Type.Object({
  uuid: Text,
  state: InstanceState,
  /** What it may use since it was started; a change of the record may count only from the next start. */
  memory: Count,
  vcpus: Count,
  /** Where it is told to answer, while it runs. Left out: it was told nothing. */
  port: Type.Optional(Type.Integer({ minimum: 1, maximum: 65_535 })),
  /** Why it has failed, or is not quite as it is to be; empty: all is well. */
  why: Type.String({ maxLength: INSTANCE_WHY_CHARS_MAX }),
  /** Its last end since it was stopped last, also while it runs again. Left out: there was none. */
  end: Type.Optional(InstanceEnd),
  /** Uuids of disks that were there, and are not any more. Left out: there are none. */
  lost: Type.Optional(Type.Array(Text, { maxItems: 64 })),
});
export type InstanceReport = Readonly<Static<typeof InstanceReport>>;

/** A copy of an instance that a host keeps, as far as others need it to make an instance of it. */
export const InstanceExport = Type.Object({
  /** That of the instance. */
  name: Type.String({ maxLength: 253 }),
  system: Text,
  kind: InstanceKind,
  diskTemplate: DiskTemplate,
  /** That its disks had. In the copy they are raw. */
  diskFormat: Type.Optional(DiskFormat),
  memory: Type.Object({ min: Count, max: Count }),
  vcpus: Count,
  spindles: Count,
  /** Sizes of its disks. */
  disks: Type.Array(Count, { maxItems: 64 }),
  /** For each network card its network, by uuid; null: it is on none. */
  networks: Type.Array(Type.Union([Text, Type.Null()]), { maxItems: 64 }),
});
export type InstanceExport = Readonly<Static<typeof InstanceExport>>;

export const HostInstances = Type.Object({
  systems: Type.Array(OfferedSystem, { maxItems: SYSTEMS_PER_HOST_MAX }),
  /** Hosts that tell the same name here share a folder for disks; null: this one shares none. */
  shared: Type.Union([Text, Type.Null()]),
  /** What holds an instance to its memory and processors: control groups; limits of each of its processes, for the memory alone; nothing. */
  limits: Type.Enum(["cgroup", "rlimit", "none"]),
  /** What all of them together use of the host's memory. */
  used: Count,
  /** What their disks may take here together, whether they take it already or not. Left out: nobody has looked. */
  room: Type.Optional(Count),
  /** The same of its volume group. Left out: it has none that can be used. */
  volumes: Type.Optional(Count),
  /** The folder that has one for each instance, with what that prints. Left out: nothing prints. */
  output: Type.Optional(Type.String({ maxLength: 4096 })),
  /** Where it balances the load of elastic clusters; `0.0.0.0` or `::` is all its addresses. Left out: it does not. */
  balancer: Type.Optional(Text),
  exports: Type.Optional(Type.Array(InstanceExport, { maxItems: EXPORTS_PER_HOST_MAX })),
  instances: Type.Array(InstanceReport, { maxItems: INSTANCES_PER_HOST_MAX }),
});
export type HostInstances = Readonly<Static<typeof HostInstances>>;
