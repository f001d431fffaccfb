import { Type, type Static } from "typebox";

import { CONTAINER_PORTS_MAX } from "./container-network.ts";
import { BalancerReport } from "./balancer-report.ts";
import { START_S_MAX } from "./health.ts";
import { StartDefaultNames } from "./start-defaults.ts";
import { HostVolumes } from "./volume-reports.ts";

// Gossiped reports of each host's instances and capabilities, written only by that host. Sizes are in MiB.

export const INSTANCES_PER_HOST_MAX = 512;
export const EXPORTS_PER_HOST_MAX = 512;
export const EXPORT_SPEC_CHARS_MAX = 2048;
/** Maximum number of images (programs or OS images) that one host offers. */
export const IMAGES_PER_HOST_MAX = 256;
export const INSTANCE_WHY_CHARS_MAX = 200;
export const INSTANCE_OUTPUT_CHARS_MAX = 400;
/** Maximum instances per host whose last output is reported. Mass failures tend to have identical output. */
export const INSTANCES_WITH_OUTPUT_MAX = 64;
/** How many outdated secrets, and how many databases, are named per instance. One restart renews them all. */
export const OUTDATED_NAMES_MAX = 4;

/** How an instance runs: as a host process, in QEMU, in a container, or not at all (`fake`, for testing). */
export const InstanceKind = Type.Enum(["process", "vm", "container", "fake"]);
export type InstanceKind = Static<typeof InstanceKind>;

/** Ganeti's `disk_template`: no disks, local files, a shared directory, a two-host mirror or local volumes. */
export const DiskTemplate = Type.Enum(["diskless", "file", "sharedfile", "drbd", "plain"]);
export type DiskTemplate = Static<typeof DiskTemplate>;

/** Format of a VM's disk files, if not raw. */
export const DiskFormat = Type.Literal("qcow2");
export type DiskForm = "raw" | Static<typeof DiskFormat> | "volume";
/** LVM's default extent size. Volume sizes are multiples of it. */
export const EXTENT_MIB = 4;

interface InstanceKindTraits {
  readonly hasOutput: boolean;
  /** Whether the instance's first disk is created from an image. */
  readonly isGuest: boolean;
  /** Whether the instance has a serial port, a display and `hvparams`, and supports hotplug and live migration. */
  readonly isVm: boolean;
}

/** Traits of each instance kind. The drivers are in agent/instances/host-drivers.ts. */
export const INSTANCE_KINDS: Readonly<Record<InstanceKind, InstanceKindTraits>> = {
  process: { hasOutput: true, isGuest: false, isVm: false },
  vm: { hasOutput: true, isGuest: true, isVm: true },
  container: { hasOutput: true, isGuest: true, isVm: false },
  fake: { hasOutput: false, isGuest: false, isVm: false },
};

interface DiskTemplateTraits {
  readonly hasDisks: boolean;
  /** Whether the disks are in a directory shared between hosts, instead of on the instance's host. */
  readonly isShared: boolean;
  readonly isMirrored: boolean;
  /** Whether the disks are LVM logical volumes instead of files. */
  readonly inVolumes: boolean;
  readonly hasFormats: boolean;
}

export const DISK_TEMPLATES: Readonly<Record<DiskTemplate, DiskTemplateTraits>> = {
  diskless: { hasDisks: false, isShared: false, isMirrored: false, inVolumes: false, hasFormats: false },
  file: { hasDisks: true, isShared: false, isMirrored: false, inVolumes: false, hasFormats: true },
  sharedfile: { hasDisks: true, isShared: true, isMirrored: false, inVolumes: false, hasFormats: true },
  drbd: { hasDisks: true, isShared: false, isMirrored: true, inVolumes: false, hasFormats: false },
  plain: { hasDisks: true, isShared: false, isMirrored: false, inVolumes: true, hasFormats: false },
};

/** Determines how disks are stored from the registry record, never by probing their contents. */
export function diskFormOf(instance: {
  readonly diskTemplate: DiskTemplate;
  readonly diskFormat?: Static<typeof DiskFormat>;
}): DiskForm {
  return DISK_TEMPLATES[instance.diskTemplate].inVolumes ? "volume" : (instance.diskFormat ?? "raw");
}

const Text = Type.String({ maxLength: 128 });
const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });

/** A program or OS image that a host is configured to run as instances. Ganeti calls this an OS. */
const OfferedImage = Type.Object({
  name: Text,
  kind: InstanceKind,
  /** Set if the host lacks KVM, which makes guests many times slower. */
  emulated: Type.Optional(Type.Literal(true)),
  /** Set for a Ganeti OS definition that can verify its parameters. */
  verifies: Type.Optional(Type.Literal(true)),
});

/**
 * An instance's state. `ended`: it exited successfully by itself and stays down until started. `failed`: it should be
 * running, and its host keeps retrying.
 */
const InstanceState = Type.Enum(["making", "starting", "up", "stopping", "down", "ended", "failed"]);

/** The `why` of an exit that a reboot caused. */
export const HOST_RESTARTED = "the host was restarted";

/** An unrequested exit of an instance's process. */
export const InstanceExit = Type.Object({
  why: Type.String({ maxLength: INSTANCE_WHY_CHARS_MAX }),
  /** Exit code. Absent if the process was killed by a signal or the code is unknown. */
  code: Type.Optional(Type.Integer()),
  /** Exit time in epoch milliseconds, by the host's clock. */
  at: Count,
  /** The tail of the process's output. */
  said: Type.String({ maxLength: INSTANCE_OUTPUT_CHARS_MAX }),
});
export type InstanceExit = Readonly<Static<typeof InstanceExit>>;

/** Returns the exit reason followed by the last output line, which usually explains it best. */
export function exitReasonOf({ why, said: outputTail }: InstanceExit): string {
  const last = outputTail.split("\n").at(-1) ?? "";
  return last === "" ? why : `${why}: ${last}`;
}

/** The result of a health check on the instance's current process. */
const InstanceHealth = Type.Object({
  /**
   * `starting`: the check has not passed yet. `failing`: it has passed, and then failed several times in a row, or a
   * standalone instance has not passed it in time.
   */
  state: Type.Enum(["starting", "passing", "failing"]),
  /** Identifies the check, so that the result of an earlier one is recognized. */
  check: Count,
  /** Why the latest check failed, even while the instance counts as `passing`. Empty if it passed. */
  why: Type.String({ maxLength: INSTANCE_WHY_CHARS_MAX }),
  /** While `starting`: how long the check allows for its first pass, if that is longer than the default. */
  startS: Type.Optional(Type.Integer({ minimum: 0, maximum: START_S_MAX })),
});
export type InstanceHealth = Readonly<Static<typeof InstanceHealth>>;

const OutdatedNames = Type.Array(Text, { maxItems: OUTDATED_NAMES_MAX });
/** The secrets whose values, and the databases whose passwords, differ from those that a process got at its start. */
const OutdatedSecrets = Type.Object({ secrets: OutdatedNames, databases: OutdatedNames });
export type OutdatedSecrets = Readonly<Static<typeof OutdatedSecrets>>;

const Port = Type.Integer({ minimum: 1, maximum: 65_535 });
/** The host's port for each of a container's ports after the first. */
export const FurtherPorts = Type.Record(Type.String({ pattern: "^[0-9]{1,5}$" }), Port, {
  maxProperties: CONTAINER_PORTS_MAX,
});
export type FurtherPorts = Static<typeof FurtherPorts>;

/** The result of a host's attempt to unpack an image ahead of its use. `why` is its error, or empty. */
const PreparedImage = Type.Object({ image: Text, why: Type.String({ maxLength: INSTANCE_WHY_CHARS_MAX }) });
export const INCOMING_IMAGES_MAX = 32;

export const InstanceReport = Type.Object({
  uuid: Text,
  state: InstanceState,
  /** Resource limits in effect. Changes to the instance record may apply only at the next start. */
  memory: Count,
  vcpus: Type.Number({ minimum: 0 }),
  /** Port assigned to the running instance. Absent if it has none. */
  port: Type.Optional(Port),
  furtherPorts: Type.Optional(FurtherPorts),
  /** A running container's address in the workloads' network. */
  address: Type.Optional(Type.String({ pattern: String.raw`^\d{1,3}(?:\.\d{1,3}){3}$` })),
  /** Why the instance failed or deviates from its spec. Empty if healthy. */
  why: Type.String({ maxLength: INSTANCE_WHY_CHARS_MAX }),
  /** The latest unrequested exit since the instance was last stopped, even if it runs again. */
  end: Type.Optional(InstanceExit),
  /** Set if the instance is `failed` for another reason than `end`. */
  hasFailedToStart: Type.Optional(Type.Literal(true)),
  /** Set while a job, such as an export, keeps the instance stopped to use its disks. */
  isHeld: Type.Optional(Type.Literal(true)),
  /** Uuids of disks that have gone missing. Absent if there are none. */
  lost: Type.Optional(Type.Array(Text, { maxItems: 64 })),
  /** An unsafe setup that the instance runs with, and its remedy. Absent if there is none. */
  exposure: Type.Optional(Type.String({ maxLength: INSTANCE_WHY_CHARS_MAX })),
  /** Set while the instance uses more than its memory limit, which its host enforces only from its next start. */
  isOverLimit: Type.Optional(Type.Literal(true)),
  /** The defaults that the running process was started without; see `pendingDefaultsOf`. Absent if there are none. */
  missingDefaults: Type.Optional(StartDefaultNames),
  /** Absent unless the running instance is known to have an outdated value. */
  outdated: Type.Optional(OutdatedSecrets),
  /** Absent without a health check, and before its first result. */
  health: Type.Optional(InstanceHealth),
  /** Set while a new process is expected to open its port; see `isAwaitedAtPort`. */
  awaitedPort: Type.Optional(Type.Enum(["unchecked", "closed"])),
  /** Set once the host has tried to unpack the image that a rollout is about to give the instance. */
  nextImage: Type.Optional(PreparedImage),
  /** When the newest scheduled backup was taken, or null if there is none. Absent without a schedule, and until known. */
  newestBackupAt: Type.Optional(Type.Union([Count, Type.Null()])),
  /** Why the instance's last scheduled backup failed. Absent if it did not. */
  backupError: Type.Optional(Type.String({ maxLength: INSTANCE_WHY_CHARS_MAX })),
});
export type InstanceReport = Readonly<Static<typeof InstanceReport>>;

/** An instance export stored on a host, with the metadata needed to import it. */
export const InstanceExport = Type.Object({
  name: Type.String({ maxLength: 253 }),
  system: Text,
  kind: InstanceKind,
  diskTemplate: DiskTemplate,
  /** Original format of the disks. Exported disks are always raw. */
  diskFormat: Type.Optional(DiskFormat),
  memory: Type.Object({ min: Count, max: Count }),
  vcpus: Type.Number({ minimum: 0 }),
  spindles: Count,
  /** Sizes of the exported instance's disks, in MiB. */
  disks: Type.Array(Count, { maxItems: 64 }),
  /** The paths of a container's volumes, which are its last disks. */
  mounts: Type.Optional(Type.Array(Type.String({ maxLength: 512 }), { maxItems: 64 })),
  /** Absent for a BIOS, and in exports from before 0.4. */
  firmware: Type.Optional(Type.Literal("uefi")),
  /** Network uuid of each NIC, or null for a NIC without a network. */
  networks: Type.Array(Type.Union([Text, Type.Null()]), { maxItems: 64 }),
  /** In JSON, the reported fields of the instance's spec that those above do not imply, such as a NIC's bridge. */
  spec: Type.Optional(Type.String({ maxLength: EXPORT_SPEC_CHARS_MAX })),
  /** Set if the export has variables that only a host that allows images accepts. */
  needsIsolation: Type.Optional(Type.Literal(true)),
});
export type InstanceExport = Readonly<Static<typeof InstanceExport>>;

export const HostInstances = Type.Object({
  systems: Type.Array(OfferedImage, { maxItems: IMAGES_PER_HOST_MAX }),
  /** The kinds of images from the registry that the host runs. Absent unless root has allowed such images. */
  registryImages: Type.Optional(
    Type.Array(Type.Pick(OfferedImage, ["kind", "emulated"]), { maxItems: InstanceKind.enum.length }),
  ),
  /** Set if the host can give a container a network of its own. */
  forwardsPorts: Type.Optional(Type.Literal(true)),
  /** The CPU models that the host provides to VMs. Absent if it runs none. */
  cpu: Type.Optional(
    Type.Object({ models: Type.Array(Text, { maxItems: 64 }), emulated: Type.Optional(Type.Literal(true)) }),
  ),
  /** Name of the shared disk directory, equal on all hosts that share it. Null if this host shares none. */
  shared: Type.Union([Text, Type.Null()]),
  /** How instance limits are enforced: cgroups, per-process rlimits (memory only), or not at all. */
  limits: Type.Enum(["cgroup", "rlimit", "none"]),
  /** Total memory used by the host's instances. */
  used: Count,
  /** Total capacity for instance disks, including space in use. Absent if not measured. */
  room: Type.Optional(Count),
  /** Total capacity of the host's volume group. Absent if it has no usable one. */
  volumes: Type.Optional(Count),
  /** Directory with one output subdirectory per instance. Absent if no instance produces output. */
  output: Type.Optional(Type.String({ maxLength: 4096 })),
  /** Listen address of the host's scaling group load balancers (`0.0.0.0` or `::` for all), if its settings name one. */
  balancer: Type.Optional(Text),
  /** The same on a host that runs load balancers without a setting; see `Binding.usesDefaultHosts`. */
  defaultBalancer: Type.Optional(Text),
  balancing: Type.Optional(BalancerReport),
  /** The images of instances that a rollout is about to bring here; see `GroupNode.preparesOn`. */
  incomingImages: Type.Optional(Type.Array(PreparedImage, { maxItems: INCOMING_IMAGES_MAX })),
  /** Absent unless the host runs containers. */
  containerVolumes: Type.Optional(HostVolumes),
  exports: Type.Optional(Type.Array(InstanceExport, { maxItems: EXPORTS_PER_HOST_MAX })),
  instances: Type.Array(InstanceReport, { maxItems: INSTANCES_PER_HOST_MAX }),
});
export type HostInstances = Readonly<Static<typeof HostInstances>>;
