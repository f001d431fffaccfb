import { Type, type Static, type TOptional } from "typebox";
import { Value } from "typebox/value";

import { DiskFormat, DiskTemplate, InstanceKind } from "#shared/model/instance-reports.ts";
import {
  INSTANCE_DISKS_MAX,
  INSTANCE_GRACE_S_MAX,
  INSTANCE_LONG_PARAM_CHARS_MAX,
  INSTANCE_MIB_MAX,
  INSTANCE_NICS_MAX,
  INSTANCE_PARAM_CHARS_MAX,
  INSTANCE_PARAMS_MAX,
  INSTANCE_TEXT_CHARS_MAX,
} from "#shared/registry/limits.ts";
import { Timestamp, Count, Id, Uuid } from "./shared-field-schemas.ts";
import { GivenSizes } from "./workload-sizes.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { isSet } from "#shared/model/instance-fields.ts";
import { Nullable } from "#shared/model/nullable.ts";
import {
  AddressField,
  AddressReference,
  DatabaseField,
  environmentWith,
} from "#shared/model/instance-environment.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import { ContainerFiles, MountPath } from "#shared/model/container-mounts.ts";
import { Vcpus } from "#shared/model/vcpus.ts";
import { Aliases, ContainerPort, HostNetwork, Uses } from "#shared/model/container-network.ts";
import { Publish } from "#shared/model/published-ports.ts";
import { Health } from "#shared/model/health.ts";
import { Https } from "#shared/model/https.ts";
import { RunOwner } from "#shared/model/one-off-instances.ts";
import { EncryptedText } from "#shared/model/workload-values.ts";
import { Mounts, OWN_VOLUME_OPTIONS } from "#shared/model/volume-mounts.ts";
import { Replica } from "./replica.ts";

// All sizes in MiB, as in Ganeti's remote API.

const Mib = Type.Integer({ minimum: 0, maximum: INSTANCE_MIB_MAX });
const Text = Type.String({ maxLength: INSTANCE_TEXT_CHARS_MAX });

const InstanceDisk = Type.Object({
  uuid: Uuid,
  name: Nullable(Text),
  size: Mib,
  /** Makes the disk a container's volume; see shared/registry/queries/instance-volumes.ts. */
  mount: Type.Optional(MountPath),
  ...OWN_VOLUME_OPTIONS,
});

/** A NIC as requested; null fields were not specified. */
export const InstanceNic = Type.Object({
  uuid: Uuid,
  name: Nullable(Text),
  mac: Type.String({ pattern: "^[0-9a-f]{2}(:[0-9a-f]{2}){5}$" }),
  ip: Nullable(Text),
  mode: Nullable(Text),
  link: Nullable(Text),
  vlan: Nullable(Text),
  /** Uuid or name of the network that the NIC is attached to. */
  network: Nullable(Text),
});
export type InstanceNic = Readonly<Static<typeof InstanceNic>>;

const stringMapOf = <T extends Type.TSchema>(text: T) =>
  Type.Record(Type.String({ pattern: `^.{1,${INSTANCE_TEXT_CHARS_MAX}}$` }), text, {
    maxProperties: INSTANCE_PARAMS_MAX,
    additionalProperties: false,
  });
const InstanceTexts = stringMapOf(Type.String({ maxLength: INSTANCE_PARAM_CHARS_MAX }));
const LongText = Type.String({ maxLength: INSTANCE_LONG_PARAM_CHARS_MAX });

/** Fields shared by the instance record and its create and update commands. */
export const INSTANCE_FIELDS = {
  /** The program or image to run, by its name in the hosts' `images` setting, or `NAME+VERSION` from the registry. */
  system: Type.String({ pattern: "^[\\w.+-]{1,64}$" }),
  /** The instance's memory range. Placement and the memory limit use `max`. */
  memory: Type.Object({ min: Mib, max: Mib }),
  vcpus: Vcpus,
  /** The instance's disk I/O load, as a number of physical disks. */
  spindles: Type.Integer({ minimum: 0, maximum: 65_536 }),
  disks: Type.Array(InstanceDisk, { maxItems: INSTANCE_DISKS_MAX }),
  nics: Type.Array(InstanceNic, { maxItems: INSTANCE_NICS_MAX }),
  /** Parameters passed to the instance's image at creation and at start. */
  params: stringMapOf(Type.Union([LongText, EncryptedText])),
};

export const COMMAND_WORDS_MAX = 64;
export const CommandWord = Type.String({ maxLength: 4096, pattern: "^[^\\u0000]*$" });
const commandLine = (description: string) =>
  Type.Array(CommandWord, { maxItems: COMMAND_WORDS_MAX, description });

/** For an option whose empty value would be ambiguous. Null comes first, which makes it the value that is not set. */
const orUnset = <T extends Type.TSchema>(schema: T, description: string) =>
  Type.Union([Type.Null(), schema], { description });

const ContainerUser = Type.String({ pattern: String.raw`^\w[\w.$-]{0,63}(?::\w[\w.$-]{0,63})?$` });
const StopTimeout = Type.Integer({ minimum: 1, maximum: INSTANCE_GRACE_S_MAX });

/**
 * The optional fields that have the same name and form in specs, commands, templates and records.
 * An empty value means that the option is not set. Each needs a row in `FIELD_TRAITS`.
 */
const OPTIONS = {
  command: commandLine("Replaces the command of a program or container whose image is in the registry."),
  entrypoint: orUnset(commandLine("One empty word means none."), "Replaces an image's ENTRYPOINT and CMD."),
  user: orUnset(ContainerUser, "Replaces an image's USER."),
  stop_timeout_s: orUnset(StopTimeout, "How long an instance may take to stop before it is killed."),
  before_release: commandLine(
    "A command, such as a migration, that must succeed once before a new release starts.",
  ),
  container_port: ContainerPort,
  uses: Uses,
  aliases: Aliases,
  publish: Publish,
  host_network: HostNetwork,
  files: ContainerFiles,
  env: environmentWith(AddressReference, DatabaseField, AddressField),
  hvparams: Type.With(InstanceTexts, { description: "Hypervisor parameters of a VM." }),
};
type OptionName = keyof typeof OPTIONS;
type OptionSchemas = { [N in OptionName]: TOptional<(typeof OPTIONS)[N]> };

export const OPTION_NAMES = Object.keys(OPTIONS) as readonly OptionName[];
export const INSTANCE_OPTIONS = Object.fromEntries(
  OPTION_NAMES.map((name) => [name, Type.Optional(OPTIONS[name])]),
) as OptionSchemas;

/** The value of each option that is not set. */
export const EMPTY_OPTIONS = Value.Create(Type.Required(Type.Object(INSTANCE_OPTIONS)));

export type InstanceOptions = Pick<Instance, OptionName>;

/** Returns the options that are set. */
export function optionsOf(values: InstanceOptions): InstanceOptions {
  return pickFields(
    values,
    OPTION_NAMES.filter((name) => isSet(values[name])),
  );
}

export const CpuModel = Type.String({ pattern: String.raw`^\w[\w.-]{0,63}$` });

const Host = Nullable(Id);

/** A run's instance may outlast the run's record, so it repeats that record's owner. */
const InstanceOwner = Type.Union([
  Type.Object({ kind: Type.Literal("node"), id: Id }),
  Type.Object({ kind: Type.Literal("run"), of: RunOwner }),
]);

/**
 * A workload that the cluster keeps running on one host. The host reports its actual state (`HostInstances`).
 *
 * An instance never runs twice. Only `host` may run it; another host may start it only after that one has released it
 * (`instance.released`) or its lease has certainly expired.
 */
export const Instance = Type.Object({
  uuid: Id,
  /** The instance's name, unique among instances, ignoring case. */
  name: Id,
  kind: InstanceKind,
  /** The scaling group's node or the run whose reducer has created the instance; immutable. Absent if it is standalone. */
  owner: Type.Optional(InstanceOwner),
  /** Recorded by the host of a run's instance before it starts the command. No host starts it after that. */
  oneOffStarted: Type.Optional(Type.Literal(true)),
  /** Set from a recovery until the instance's data is back: its desired state at that recovery. */
  awaitsData: Type.Optional(Type.Enum(["up", "down", "offline"])),
  ...INSTANCE_FIELDS,
  diskTemplate: DiskTemplate,
  /** Format of all the instance's disks; immutable. Absent means raw. */
  diskFormat: Type.Optional(DiskFormat),
  ...INSTANCE_OPTIONS,
  /** An instance that mounts a named volume always has that volume's host. */
  mounts: Type.Optional(Mounts),
  /**
   * The `VOLUME`s whose files are still only in the container's root file system, although a volume is mounted there.
   * A start that is requested after the log index `since` copies them.
   */
  unfilled: Type.Optional(Type.Object({ paths: Type.Array(Type.String()), since: Count })),
  /** Only a standalone instance has these two; a scaling group keeps its own. */
  health: Type.Optional(Health),
  https: Type.Optional(Https),
  /** Set if the instance's site gets IPv6 listeners only on hosts whose `balancer_ipv6` is `on`. */
  isIpv4Only: Type.Optional(Type.Literal(true)),
  /** The CPU model that was chosen for a new VM. The hypervisor parameter `cpu_type` overrides it. */
  cpuModel: Type.Optional(CpuModel),
  /** Hours between scheduled backups; see `backupIntervalOf`. */
  backupIntervalH: Type.Optional(BackupInterval),
  /** Set while empty disks stand in for lost ones until a backup arrives: the desired state that then applies again. */
  awaitsBackup: Type.Optional(Type.Enum(["up", "down", "offline"])),
  /** Whether the instance is restarted elsewhere when its host fails. */
  autoBalance: Type.Boolean(),
  /** The instance's tags, sorted and unique. */
  tags: Type.Array(Type.String()),
  /** Desired state. An `offline` instance reserves no memory or CPU and must be set to `down` before it can start. */
  wanted: Type.Enum(["up", "down", "offline"]),
  /** Log index of the last start request. An instance that exited by itself stays down until a newer one. */
  started: Count,
  /** Log index of the instance's last restart request, or 0. A process started earlier is stopped first. */
  restarted: Count,
  /** Grace period of the last stop or restart request; see `stopTimeoutOf` for other stops. */
  graceS: Count,
  /** Log index of the last request to install the instance's image; an older first disk is replaced. */
  installed: Count,
  /** Whether the disks were created. If so, missing ones count as lost and are not recreated automatically. */
  made: Type.Boolean(),
  /** Set during deletion: the host removes the instance's data, then this record. */
  deleting: Type.Optional(Type.Literal(true)),
  /** Set during a deletion that a manifest asked for; see `retainsFiles`. */
  retainsFiles: Type.Optional(Type.Literal(true)),
  /** Peer ID of the only host that may run the instance, while it holds the lease; null if none may. */
  host: Host,
  /** The instance's previous host. */
  former: Host,
  /** The host that takes over once the instance is released. */
  next: Host,
  /** Whether the previous host has confirmed that the instance stopped; false while `host` is set. */
  released: Type.Boolean(),
  /** Log index at which the instance last changed hosts. */
  term: Count,
  /**
   * Log index since which the host may run the instance without a lease; see `needsFence`. Meanwhile, only that host can
   * release it.
   */
  unfencedAt: Type.Optional(Count),
  /** The host whose disks are being copied to `host`, which then starts the instance; null if none. */
  source: Host,
  /** The live migration in progress: its target host and starting log index. */
  migration: Type.Optional(Type.Object({ to: Id, index: Count })),
  /** The host that prepares the instance's image for a move, and keeps capacity for it meanwhile. */
  reservedOn: Type.Optional(Id),
  /** Index of the live migration that moved the instance to `host`; the guest received by it may run. */
  cameBy: Type.Optional(Count),
  replica: Type.Optional(Replica),
  givenSizes: GivenSizes,
  createdAt: Timestamp,
  changedAt: Timestamp,
});
export type Instance = Readonly<Static<typeof Instance>>;
