import { Type, type Static } from "typebox";

import type { HypervisorParameters } from "#shared/model/hypervisor-parameters.ts";
import type { DiskForm } from "#shared/model/instance-reports.ts";
import { PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";

// Describes a VM as QEMU options and QMP arguments (qemu(1) and the "QMP Reference Manual").

/** PCI slots for NICs and disks. The display adapter precedes them and the cloud-init disk follows. */
const SLOTS = { first: 3, last: 30 };
const SEED_SLOT = 31;
/** QEMU's memory overhead: a fixed amount plus a fraction of guest memory. */
const OVERHEAD_MIB = 192;
const OVERHEAD_FRACTION = 1 / 64;
/** The emulator's translation cache. With a quarter of this size, it is flushed 30 times while Debian boots. */
const TRANSLATION_CACHE_MIB = 256;

/** UEFI firmware without a variable store: it has no state outside guest memory, and boots the disk's default loader. */
export const UEFI_FIRMWARE = "/usr/share/ovmf/OVMF.fd";

const Word = Type.String({ pattern: String.raw`^\w[\w.-]{0,63}$` });
const Device = {
  uuid: Type.String({ pattern: PLAIN_UUID.source }),
  slot: Type.Integer({ minimum: SLOTS.first, maximum: SLOTS.last }),
};
const Disk = Type.Object({ ...Device, size: Type.Integer({ minimum: 0 }) });
const Nic = Type.Object({
  ...Device,
  mac: Type.String({ pattern: "^[0-9a-f:]{17}$" }),
  model: Word,
  /** Identifies the NIC's host-side connection. A different value means that it must be reconnected. */
  link: Type.String(),
});
export type VmDisk = Readonly<Static<typeof Disk>>;
export type VmNic = Readonly<Static<typeof Nic>>;

/** A VM's guest-visible hardware. A migration target must reproduce it exactly to load the guest's memory. */
export const VmHardware = Type.Object({
  type: Word,
  cpu: Word,
  accelerator: Type.Enum(["kvm", "tcg"]),
  /** Guest memory in MiB. */
  memory: Type.Integer({ minimum: 1 }),
  /** Set if the guest has `PADDING_KIB` of extra memory. */
  isPadded: Type.Optional(Type.Literal(true)),
  /** Set if the guest has a virtio serial port for qemu-guest-agent. */
  hasAgentChannel: Type.Optional(Type.Literal(true)),
  vcpus: Type.Integer({ minimum: 1 }),
  localTime: Type.Boolean(),
  /** The firmware is a BIOS if omitted. */
  firmware: Type.Optional(Type.Literal("uefi")),
  disks: Type.Array(Disk),
  cards: Type.Array(Nic),
});
export type VmHardware = Readonly<Static<typeof VmHardware>>;

/** A VM's desired disks and NICs, from the registry. */
export interface Devices {
  readonly disks: readonly Omit<VmDisk, "slot">[];
  readonly cards: readonly Omit<VmNic, "slot">[];
}

/** The capabilities of a host's QEMU. */
export interface Hypervisor {
  /** The machine types that the host's QEMU supports, newest first. */
  readonly types: readonly string[];
  /** Why guests are emulated on this host, or null if KVM is available. */
  readonly whyEmulated: string | null;
  /** Whether QEMU supports exiting when the guest kernel panics. */
  readonly exitsOnPanic: boolean;
}

/**
 * While it migrates an emulated guest, QEMU 7.2 can miss writes to memory whose size is a multiple of 256 KiB, and so
 * corrupts the guest. It tracks any other size correctly.
 */
const PADDING_KIB = 8;

/** The QEMU ID of the guest agent's channel. */
export const GUEST_AGENT_CHANNEL = "agent";

/** Adds the guest agent's channel, and the padding that makes an emulated VM safe to live-migrate. */
export function withNewHardware(machine: VmHardware): VmHardware {
  return { ...machine, hasAgentChannel: true, ...(machine.accelerator === "tcg" && { isPadded: true }) };
}

/** Returns the firmware that a VM's `firmware` parameter selects. */
export function firmwareOf(params: Readonly<Record<string, string>>): Pick<VmHardware, "firmware"> {
  return /^u?efi$/i.test(params["firmware"]?.trim() ?? "") ? { firmware: "uefi" } : {};
}

/** Returns the hardware for a cold start of a VM. Throws if this host cannot run it. */
export function newVmHardware(
  { memory, vcpus, ...devices }: Devices & Pick<VmHardware, "memory" | "vcpus">,
  parameters: HypervisorParameters,
  hypervisor: Hypervisor,
): VmHardware {
  const { kvm_flag: kvm, machine_version: type, cpu_type: cpu, use_localtime } = parameters;
  const hasKvm = kvm === "enabled" || (kvm === "" && hypervisor.whyEmulated === null);
  const empty: VmHardware = {
    type: type || (hypervisor.types[0] ?? "pc"),
    cpu,
    accelerator: hasKvm ? "kvm" : "tcg",
    memory,
    vcpus,
    localTime: use_localtime === "true",
    disks: [],
    cards: [],
  };
  requireHypervisorSupport(empty, hypervisor);
  return { ...empty, ...diffDevices(empty, devices).added };
}

export function requireHypervisorSupport(
  { type, accelerator }: VmHardware,
  { types, whyEmulated }: Hypervisor,
): void {
  if (!types.includes(type))
    throw new Error(
      `this host's QEMU does not support machine type ${type}; the newest supported type is ${types[0]}`,
    );
  if (accelerator === "kvm" && whyEmulated !== null) throw new Error(`the VM needs KVM, but ${whyEmulated}`);
}

export function nicModelOf({ nic_type: type }: HypervisorParameters): string {
  return type === "paravirtual" ? "virtio-net-pci" : type;
}

interface DeviceChanges {
  readonly removed: Pick<VmHardware, "disks" | "cards">;
  readonly added: Pick<VmHardware, "disks" | "cards">;
  /** Disks to enlarge, with their new sizes. */
  readonly grown: readonly VmDisk[];
}

/** Diffs a VM's devices. A changed NIC is removed and re-added. Throws if no PCI slot is free. */
export function diffDevices(machine: VmHardware, desired: Devices): DeviceChanges {
  const isSame = (one: Devices["cards"][number], other: VmNic): boolean =>
    one.uuid === other.uuid && one.mac === other.mac && one.link === other.link;
  const removed = {
    disks: machine.disks.filter(({ uuid }) => !desired.disks.some((one) => one.uuid === uuid)),
    cards: machine.cards.filter((nic) => !desired.cards.some((one) => isSame(one, nic))),
  };
  const freed = new Set([...removed.disks, ...removed.cards].map(({ slot }) => slot));
  const taken = new Set([...machine.disks, ...machine.cards].map(({ slot }) => slot)).difference(freed);
  const withSlot = <T>(device: T): T & { readonly slot: number } => {
    let slot = SLOTS.first;
    while (taken.has(slot)) slot += 1;
    if (slot > SLOTS.last)
      throw new Error(`a VM can have at most ${SLOTS.last - SLOTS.first + 1} disks and NICs in total`);
    taken.add(slot);
    return { ...device, slot };
  };
  const nics = desired.cards.filter((one) => !machine.cards.some((nic) => isSame(one, nic))).map(withSlot);
  const disks = desired.disks
    .filter(({ uuid }) => !machine.disks.some((one) => one.uuid === uuid))
    .map(withSlot);
  const grown = machine.disks.flatMap((disk) => {
    const size = desired.disks.find(({ uuid }) => uuid === disk.uuid)?.size ?? 0;
    return size > disk.size ? [{ ...disk, size }] : [];
  });
  return { removed, added: { disks, cards: nics }, grown };
}

export function isUnchanged({ removed, added, grown }: DeviceChanges): boolean {
  return [removed.disks, removed.cards, added.disks, added.cards, grown].every(({ length }) => length === 0);
}

export function processLimitsOf(machine: VmHardware): Pick<VmHardware, "memory" | "vcpus"> {
  const { memory, vcpus, accelerator } = machine;
  const overhead = OVERHEAD_MIB + (accelerator === "tcg" ? TRANSLATION_CACHE_MIB : 0);
  return { memory: Math.ceil(memory * (1 + OVERHEAD_FRACTION)) + overhead, vcpus: vcpus + 1 };
}

/** QEMU IDs of a device and of its host-side backend. */
export const deviceName = ({ slot }: { readonly slot: number }): string => `slot${slot}`;
export const backendName = ({ slot }: { readonly slot: number }): string => `back${slot}`;
export const fileName = ({ slot }: { readonly slot: number }): string => `file${slot}`;

type Options = Readonly<Record<string, unknown>>;

/** QEMU's format and protocol drivers per disk form. A backing file named in a header is never opened. */
const DRIVERS = {
  raw: { format: { driver: "raw" }, driver: "file" },
  qcow2: { format: { driver: "qcow2", backing: null }, driver: "file" },
  volume: { format: { driver: "raw" }, driver: "host_device" },
} as const satisfies Record<DiskForm, unknown>;

/** The disk format is never probed: a guest could write another format's header that references any host file. */
export function diskBackend(
  disk: VmDisk,
  on: string | { readonly node: string },
  form: DiskForm = "raw",
): Options {
  const { format, driver } = DRIVERS[form];
  const file =
    typeof on === "string"
      ? { driver, "node-name": fileName(disk), filename: on, discard: "unmap" }
      : on.node;
  return { ...format, "node-name": backendName(disk), discard: "unmap", file };
}

export function diskDevice(disk: VmDisk): Options {
  // A disk's serial number appears in the guest's /dev/disk/by-id and is limited to 20 characters.
  const serial = disk.uuid.replaceAll("-", "").slice(0, 20);
  return {
    driver: "virtio-blk-pci",
    ...pciAddressOf(disk),
    drive: backendName(disk),
    serial,
    werror: "stop",
  };
}

/** A host's IPv4 address and port, and the guest's port that it leads to. */
export type PortForward = readonly [address: string, port: number, guestPort: number];

/** A NIC's backend: a host tap device, or user-mode networking with an optional host-to-guest port forward. */
export type NicConnection = { readonly tap: string } | { readonly forward: PortForward | null };

export function nicBackend(nic: VmNic, connection: NicConnection): Options {
  const id = backendName(nic);
  if ("tap" in connection) return { type: "tap", id, ifname: connection.tap, script: "no", downscript: "no" };
  const { forward } = connection;
  return {
    type: "user",
    id,
    ...(forward && { hostfwd: [{ str: `tcp:${forward[0]}:${forward[1]}-:${forward[2]}` }] }),
  };
}

/** Omits the network boot ROM, which is part of guest memory and differs in size between QEMU versions. */
export function nicDevice(nic: VmNic): Options {
  return { driver: nic.model, ...pciAddressOf(nic), netdev: backendName(nic), mac: nic.mac, romfile: "" };
}

function pciAddressOf(device: { readonly slot: number }): Options {
  return { id: deviceName(device), addr: device.slot.toString(16) };
}

/** The host-specific inputs to a VM's QEMU command line. */
export interface VmEnvironment {
  readonly name: string;
  readonly uuid: string;
  readonly fileOf: (disk: VmDisk) => string;
  /** The disk format. Raw files if omitted. */
  readonly form?: DiskForm | undefined;
  readonly connectionOf: (nic: VmNic) => NicConnection;
  /** File names in QEMU's working directory. */
  readonly files: Readonly<Record<"monitor" | "mirror" | "serial" | "vnc" | "seed" | "agent", string>>;
  /** The kernel for direct boot, or null to boot from the first disk. */
  readonly kernel: { readonly path: string; readonly initrd: string | null; readonly append: string } | null;
  /** Files that the guest's systemd imports as system credentials. */
  readonly credentials?: readonly { readonly name: string; readonly path: string }[];
  /** Whether the VM receives its memory from another host. It stays paused until resumed. */
  readonly isMigrationTarget: boolean;
  /** Whether the disks have a replica. The VM then has a second monitor and starts paused. */
  readonly isMirrored: boolean;
  readonly exitsOnPanic: boolean;
}

const SANDBOX = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny";

type Option = readonly [name: string, value?: string | Options];

const COMMON_OPTIONS: readonly Option[] = [["nodefaults"], ["no-user-config"], ["sandbox", SANDBOX]];
const socket = (path: string): string => `socket,path=${path},server=on,wait=off`;

/** QEMU reads monitor commands from stdin and writes serial output to descriptor 4; see machine.sh. */
export function qemuArguments(machine: VmHardware, environment: VmEnvironment): readonly string[] {
  const { files, kernel, uuid } = environment;
  const seed = { driver: "file", filename: files.seed, locking: "off", "read-only": true };
  const seedDevice = { driver: "virtio-blk-pci", ...pciAddressOf({ slot: SEED_SLOT }), drive: "seed" };
  return toArguments([
    ...COMMON_OPTIONS,
    ["name", `guest=${environment.name}`],
    ...(/^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(uuid) ? [["uuid", uuid] as const] : []),
    ["machine", machine.type],
    ...(machine.firmware === "uefi" ? [["bios", UEFI_FIRMWARE] as const] : []),
    ["accel", machine.accelerator === "kvm" ? "kvm" : `tcg,tb-size=${TRANSLATION_CACHE_MIB}`],
    ["cpu", machine.cpu],
    ["smp", String(machine.vcpus)],
    ["m", machine.isPadded ? `${machine.memory * 1024 + PADDING_KIB}K` : `${machine.memory}M`],
    ["rtc", `base=${machine.localTime ? "localtime" : "utc"}`],
    ["monitor", "stdio"],
    ...monitorAt("monitor", files.monitor),
    ...(environment.isMirrored ? monitorAt("mirror", files.mirror) : []),
    ["chardev", `${socket(files.serial)},id=serial,logfile=/dev/fd/4,logappend=on`],
    ["serial", "chardev:serial"],
    ["vnc", `unix:${files.vnc}`],
    ["device", { driver: "VGA", addr: "2", vgamem_mb: 8 }],
    ["device", { driver: "pvpanic" }],
    ...(environment.exitsOnPanic ? [["action", "panic=exit-failure"] as const] : []),
    ...machine.cards.flatMap((nic) => [
      ["netdev", nicBackend(nic, environment.connectionOf(nic))] as const,
      ["device", nicDevice(nic)] as const,
    ]),
    ...machine.disks.flatMap((disk, index) => [
      ["blockdev", diskBackend(disk, environment.fileOf(disk), environment.form)] as const,
      ["device", { ...diskDevice(disk), ...(index === 0 && { bootindex: 1 }) }] as const,
    ]),
    ["blockdev", { ...seed, "node-name": "seed" }],
    ...(machine.hasAgentChannel
      ? [["device", { ...seedDevice, multifunction: true }] as const, ...agentChannelAt(files.agent)]
      : [["device", seedDevice] as const]),
    ...(kernel === null ? [] : [["kernel", kernel.path] as const, ["append", kernel.append] as const]),
    ...(kernel?.initrd ? [["initrd", kernel.initrd] as const] : []),
    ...(environment.credentials ?? []).map(
      ({ name, path }) => ["fw_cfg", `name=opt/io.systemd.credentials/${name},file=${path}`] as const,
    ),
    ...(environment.isMigrationTarget ? [["incoming", "defer"] as const] : []),
    ...(environment.isMigrationTarget || environment.isMirrored ? [["S"] as const] : []),
  ]);
}

/** Returns the arguments for a QEMU without a guest, which only receives writes to a disk replica. */
export function replicaQemuArguments(
  disks: readonly VmDisk[],
  environment: Pick<VmEnvironment, "name" | "files" | "fileOf">,
): readonly string[] {
  return toArguments([
    ...COMMON_OPTIONS,
    ["name", `replica-of-${environment.name}`],
    ["machine", "none"],
    ["display", "none"],
    ...monitorAt("monitor", environment.files.monitor),
    ...disks.map((disk) => ["blockdev", diskBackend(disk, environment.fileOf(disk))] as const),
  ]);
}

/** The serial controller shares the cloud-init disk's PCI slot, because all others may be in use. */
function agentChannelAt(path: string): readonly Option[] {
  return [
    ["chardev", `${socket(path)},id=${GUEST_AGENT_CHANNEL}`],
    ["device", { driver: "virtio-serial-pci", addr: `${SEED_SLOT.toString(16)}.1`, max_ports: 2 }],
    ["device", { driver: "virtserialport", chardev: GUEST_AGENT_CHANNEL, name: "org.qemu.guest_agent.0" }],
  ];
}

function monitorAt(id: string, path: string): readonly Option[] {
  return [
    ["chardev", `${socket(path)},id=${id}`],
    ["mon", `chardev=${id},mode=control`],
  ];
}

function toArguments(options: readonly Option[]): readonly string[] {
  return options.flatMap(([name, value]) => {
    if (value === undefined) return [`-${name}`];
    return [`-${name}`, typeof value === "string" ? value : formatOption(name, value)];
  });
}

/** Only newer QEMU versions accept JSON for `-netdev`, so it uses key=value pairs. No value contains a comma. */
function formatOption(name: string, options: Options): string {
  if (name !== "netdev") return JSON.stringify(options);
  const { hostfwd = [], ...plain } = options as { readonly hostfwd?: readonly { readonly str: string }[] };
  const pairs = [...Object.entries(plain), ...hostfwd.map(({ str }) => ["hostfwd", str])];
  return pairs.map((pair) => pair.join("=")).join(",");
}
