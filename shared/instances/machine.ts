import { Type, type Static } from "typebox";

import type { HypervisorParameters } from "#shared/model/hypervisor-parameters.ts";
import type { DiskForm } from "#shared/model/instances.ts";
import { PLAIN_UUID } from "#shared/registry/records/fields.ts";

// A virtual machine in the words of QEMU (qemu(1), and its "QMP Reference Manual").

/** Places on the bus for cards and disks; the screen is before them, and the disk for cloud-init after them. */
const SLOTS = { first: 3, last: 30 };
const SEED_SLOT = 31;
/** What QEMU needs beside the memory of its guest: for itself, and for each MiB of that. MiB. */
const OWN_MIB = 192;
const OWN_PART = 1 / 64;
/** And for the code that an emulator has translated: with a quarter of this, Debian has it thrown away 30 times while it boots. MiB. */
const TRANSLATED_MIB = 256;

const Word = Type.String({ pattern: String.raw`^\w[\w.-]{0,63}$` });
const Device = {
  uuid: Type.String({ pattern: PLAIN_UUID.source }),
  slot: Type.Integer({ minimum: SLOTS.first, maximum: SLOTS.last }),
};
const Disk = Type.Object({ ...Device, size: Type.Integer({ minimum: 0 }) });
const Card = Type.Object({
  ...Device,
  mac: Type.String({ pattern: "^[0-9a-f:]{17}$" }),
  model: Word,
  /** What it is connected to on its host: another text for whatever needs another connection. */
  link: Type.String(),
});
export type MachineDisk = Readonly<Static<typeof Disk>>;
export type MachineCard = Readonly<Static<typeof Card>>;

/** All that a guest sees of its machine. Its memory fits no other: so that is what a host builds to which it moves. */
export const Machine = Type.Object({
  type: Word,
  cpu: Word,
  accelerator: Type.Enum(["kvm", "tcg"]),
  /** MiB. */
  memory: Type.Integer({ minimum: 1 }),
  vcpus: Type.Integer({ minimum: 1 }),
  localTime: Type.Boolean(),
  disks: Type.Array(Disk),
  cards: Type.Array(Card),
});
export type Machine = Readonly<Static<typeof Machine>>;

/** What the registry wants a machine to have. */
export interface Devices {
  readonly disks: readonly Omit<MachineDisk, "slot">[];
  readonly cards: readonly Omit<MachineCard, "slot">[];
}

/** What a host's QEMU can do. */
export interface Hypervisor {
  /** Its types of machine, the newest first. */
  readonly types: readonly string[];
  /** Why guests are emulated here; null: they have KVM. */
  readonly whyEmulated: string | null;
  /** Whether it can end when the kernel of its guest panics. */
  readonly endsAtPanic: boolean;
}

/** One that starts anew. Throws with the reason when this host cannot run it. */
export function newMachine(
  { memory, vcpus, ...devices }: Devices & Pick<Machine, "memory" | "vcpus">,
  parameters: HypervisorParameters,
  hypervisor: Hypervisor,
): Machine {
  const { kvm_flag: kvm, machine_version: type, cpu_type: cpu, use_localtime } = parameters;
  const hasKvm = kvm === "enabled" || (kvm === "" && hypervisor.whyEmulated === null);
  const empty: Machine = {
    type: type || (hypervisor.types[0] ?? "pc"),
    cpu,
    accelerator: hasKvm ? "kvm" : "tcg",
    memory,
    vcpus,
    localTime: use_localtime === "true",
    disks: [],
    cards: [],
  };
  demandFit(empty, hypervisor);
  return { ...empty, ...changesTo(empty, devices).added };
}

/** Throws with the reason when this host cannot build it. */
export function demandFit({ type, accelerator }: Machine, { types, whyEmulated }: Hypervisor): void {
  if (!types.includes(type))
    throw new Error(`this host's QEMU has no machine ${type}; its newest is ${types[0]}`);
  if (accelerator === "kvm" && whyEmulated !== null) throw new Error(`it needs KVM, and ${whyEmulated}`);
}

export function cardModelOf({ nic_type: type }: HypervisorParameters): string {
  return type === "paravirtual" ? "virtio-net-pci" : type;
}

interface Changes {
  readonly removed: Pick<Machine, "disks" | "cards">;
  readonly added: Pick<Machine, "disks" | "cards">;
  /** With their new sizes. */
  readonly grown: readonly MachineDisk[];
}

/** What is to be done to a machine, in this order. A card that is to be another way is changed for a new one. Throws when there is no room on its bus. */
export function changesTo(machine: Machine, wanted: Devices): Changes {
  const isSame = (one: Devices["cards"][number], other: MachineCard): boolean =>
    one.uuid === other.uuid && one.mac === other.mac && one.link === other.link;
  const removed = {
    disks: machine.disks.filter(({ uuid }) => !wanted.disks.some((one) => one.uuid === uuid)),
    cards: machine.cards.filter((card) => !wanted.cards.some((one) => isSame(one, card))),
  };
  const freed = new Set([...removed.disks, ...removed.cards].map(({ slot }) => slot));
  const taken = new Set([...machine.disks, ...machine.cards].map(({ slot }) => slot)).difference(freed);
  const placed = <T>(device: T): T & { readonly slot: number } => {
    let slot = SLOTS.first;
    while (taken.has(slot)) slot += 1;
    if (slot > SLOTS.last)
      throw new Error(`a machine has room for ${SLOTS.last - SLOTS.first + 1} disks and cards together`);
    taken.add(slot);
    return { ...device, slot };
  };
  const cards = wanted.cards.filter((one) => !machine.cards.some((card) => isSame(one, card))).map(placed);
  const disks = wanted.disks
    .filter(({ uuid }) => !machine.disks.some((one) => one.uuid === uuid))
    .map(placed);
  const grown = machine.disks.flatMap((disk) => {
    const size = wanted.disks.find(({ uuid }) => uuid === disk.uuid)?.size ?? 0;
    return size > disk.size ? [{ ...disk, size }] : [];
  });
  return { removed, added: { disks, cards }, grown };
}

export function isUnchanged({ removed, added, grown }: Changes): boolean {
  return [removed.disks, removed.cards, added.disks, added.cards, grown].every(({ length }) => length === 0);
}

/** What its process may take. */
export function processLimitsOf({ memory, vcpus, accelerator }: Machine): Pick<Machine, "memory" | "vcpus"> {
  const own = OWN_MIB + (accelerator === "tcg" ? TRANSLATED_MIB : 0);
  return { memory: Math.ceil(memory * (1 + OWN_PART)) + own, vcpus: vcpus + 1 };
}

/** By these names QEMU knows a device, and what is behind it on the host. */
export const deviceName = ({ slot }: { readonly slot: number }): string => `slot${slot}`;
export const backendName = ({ slot }: { readonly slot: number }): string => `back${slot}`;
export const fileName = ({ slot }: { readonly slot: number }): string => `file${slot}`;

type Options = Readonly<Record<string, unknown>>;

/** What reads a disk, and what that reads from. No file that a header names as its base is opened. */
const DRIVERS = {
  raw: { format: { driver: "raw" }, driver: "file" },
  qcow2: { format: { driver: "qcow2", backing: null }, driver: "file" },
  volume: { format: { driver: "raw" }, driver: "host_device" },
} as const satisfies Record<DiskForm, unknown>;

/** Never guessed: a guest could write the head of another format, with the name of any file of the host in it. */
export function diskBackend(
  disk: MachineDisk,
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

export function diskDevice(disk: MachineDisk): Options {
  // The guest finds it in /dev/disk/by-id, which has room for 20 characters.
  const serial = disk.uuid.replaceAll("-", "").slice(0, 20);
  return { driver: "virtio-blk-pci", ...placeOf(disk), drive: backendName(disk), serial, werror: "stop" };
}

/** Where a card leads: to a device of the host; or to a network of its own, from which a port of the host may lead to one of the guest. */
export type Connection = { readonly tap: string } | { readonly forward: readonly [number, number] | null };

export function cardBackend(card: MachineCard, connection: Connection): Options {
  const id = backendName(card);
  if ("tap" in connection) return { type: "tap", id, ifname: connection.tap, script: "no", downscript: "no" };
  const { forward } = connection;
  return { type: "user", id, ...(forward && { hostfwd: [{ str: `tcp::${forward[0]}-:${forward[1]}` }] }) };
}

/** Without a program to boot from the network: its size differs between versions of QEMU, and is part of the guest's memory. */
export function cardDevice(card: MachineCard): Options {
  return { driver: card.model, ...placeOf(card), netdev: backendName(card), mac: card.mac, romfile: "" };
}

function placeOf(device: { readonly slot: number }): Options {
  return { id: deviceName(device), addr: device.slot.toString(16) };
}

/** What a machine finds on its host. */
export interface Surroundings {
  readonly name: string;
  readonly uuid: string;
  readonly fileOf: (disk: MachineDisk) => string;
  /** Of its disks; left out: raw files. */
  readonly form?: DiskForm | undefined;
  readonly connectionOf: (card: MachineCard) => Connection;
  /** Files in the folder where it works. */
  readonly files: Readonly<Record<"monitor" | "mirror" | "serial" | "vnc" | "seed", string>>;
  /** Null: it boots from its first disk. */
  readonly kernel: { readonly path: string; readonly initrd: string | null; readonly append: string } | null;
  /** Its memory comes from another host, and it does not run before it is told to. */
  readonly isAwaited: boolean;
  /** Its disks have a replica: it has a second monitor for that, and does not run before it is told to. */
  readonly isMirrored: boolean;
  readonly endsAtPanic: boolean;
}

const SANDBOX = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny";

type Option = readonly [name: string, value?: string | Options];

const ALWAYS: readonly Option[] = [["nodefaults"], ["no-user-config"], ["sandbox", SANDBOX]];
const socket = (path: string): string => `socket,path=${path},server=on,wait=off`;

/** The arguments of QEMU. It reads commands from its input, and what the guest prints goes to descriptor 4: see machine.sh. */
export function argumentsOf(machine: Machine, around: Surroundings): readonly string[] {
  const { files, kernel, uuid } = around;
  const seed = { driver: "file", filename: files.seed, locking: "off", "read-only": true };
  return wordsOf([
    ...ALWAYS,
    ["name", `guest=${around.name}`],
    ...(/^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(uuid) ? [["uuid", uuid] as const] : []),
    ["machine", machine.type],
    ["accel", machine.accelerator === "kvm" ? "kvm" : `tcg,tb-size=${TRANSLATED_MIB}`],
    ["cpu", machine.cpu],
    ["smp", String(machine.vcpus)],
    ["m", `${machine.memory}M`],
    ["rtc", `base=${machine.localTime ? "localtime" : "utc"}`],
    ["monitor", "stdio"],
    ...monitorAt("monitor", files.monitor),
    ...(around.isMirrored ? monitorAt("mirror", files.mirror) : []),
    ["chardev", `${socket(files.serial)},id=serial,logfile=/dev/fd/4,logappend=on`],
    ["serial", "chardev:serial"],
    ["vnc", `unix:${files.vnc}`],
    ["device", { driver: "VGA", addr: "2", vgamem_mb: 8 }],
    ["device", { driver: "pvpanic" }],
    ...(around.endsAtPanic ? [["action", "panic=exit-failure"] as const] : []),
    ...machine.cards.flatMap((card) => [
      ["netdev", cardBackend(card, around.connectionOf(card))] as const,
      ["device", cardDevice(card)] as const,
    ]),
    ...machine.disks.flatMap((disk, place) => [
      ["blockdev", diskBackend(disk, around.fileOf(disk), around.form)] as const,
      ["device", { ...diskDevice(disk), ...(place === 0 && { bootindex: 1 }) }] as const,
    ]),
    ["blockdev", { ...seed, "node-name": "seed" }],
    ["device", { driver: "virtio-blk-pci", ...placeOf({ slot: SEED_SLOT }), drive: "seed" }],
    ...(kernel === null ? [] : [["kernel", kernel.path] as const, ["append", kernel.append] as const]),
    ...(kernel?.initrd ? [["initrd", kernel.initrd] as const] : []),
    ...(around.isAwaited ? [["incoming", "defer"] as const] : []),
    ...(around.isAwaited || around.isMirrored ? [["S"] as const] : []),
  ]);
}

/** Those of a QEMU without a guest, which takes the writes to a replica. */
export function replicaArgumentsOf(
  disks: readonly MachineDisk[],
  around: Pick<Surroundings, "name" | "files" | "fileOf">,
): readonly string[] {
  return wordsOf([
    ...ALWAYS,
    ["name", `replica-of-${around.name}`],
    ["machine", "none"],
    ["display", "none"],
    ...monitorAt("monitor", around.files.monitor),
    ...disks.map((disk) => ["blockdev", diskBackend(disk, around.fileOf(disk))] as const),
  ]);
}

function monitorAt(id: string, path: string): readonly Option[] {
  return [
    ["chardev", `${socket(path)},id=${id}`],
    ["mon", `chardev=${id},mode=control`],
  ];
}

function wordsOf(options: readonly Option[]): readonly string[] {
  return options.flatMap(([name, value]) => {
    if (value === undefined) return [`-${name}`];
    return [`-${name}`, typeof value === "string" ? value : textOf(name, value)];
  });
}

/** Only newer versions take JSON for the backend of a card. None of its values has a comma. */
function textOf(name: string, options: Options): string {
  if (name !== "netdev") return JSON.stringify(options);
  const { hostfwd = [], ...plain } = options as { readonly hostfwd?: readonly { readonly str: string }[] };
  const pairs = [...Object.entries(plain), ...hostfwd.map(({ str }) => ["hostfwd", str])];
  return pairs.map((pair) => pair.join("=")).join(",");
}
