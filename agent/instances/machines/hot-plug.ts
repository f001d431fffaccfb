import { Type } from "typebox";

import type { Adjusting, Place } from "#agent/instances/drivers/driver.ts";
import {
  backendName,
  cardBackend,
  cardDevice,
  changesTo,
  deviceName,
  diskBackend,
  diskDevice,
  isUnchanged,
  type Connection,
  type Devices,
  type Machine,
  type MachineCard,
  type MachineDisk,
} from "#shared/instances/machine.ts";
import type { Monitor } from "./monitor.ts";

const MIB = 1024 * 1024;
/** Time limit for a guest to release an unplugged device. */
const UNPLUG_MS_MAX = 15_000;
const LOOK_EVERY_MS = 500;

const Names = Type.Array(Type.Object({ name: Type.String() }));

type Device = { readonly slot: number };
type Options = Readonly<Record<string, unknown>>;

const BACKENDS = {
  disk: { add: "blockdev-add", remove: "blockdev-del", by: "node-name" },
  card: { add: "netdev_add", remove: "netdev_del", by: "id" },
} as const;
type Kind = keyof typeof BACKENDS;

/** Host-side operations needed to hot-plug devices. */
interface Host extends Adjusting {
  /** Lets QEMU open a file. */
  readonly share: (path: string, form: Place["form"]) => Promise<void>;
  readonly connect: (card: MachineCard) => Promise<Connection>;
  readonly disconnect: (card: MachineCard) => Promise<void>;
  readonly noteDown: (machine: Machine) => Promise<void>;
}

/** Hot-plugs a running VM's disks and NICs. Each step is safe to repeat after an agent crash. */
export async function changeDevices(
  monitor: Monitor,
  before: Machine,
  wanted: Devices,
  host: Host,
): Promise<void> {
  const changes = changesTo(before, wanted);
  if (isUnchanged(changes)) return;
  if (changes.removed.disks.length + changes.removed.cards.length > 0) await host.confirm();
  let machine = before;
  const noteDown = (changed: Partial<Machine>): Promise<void> => {
    machine = { ...machine, ...changed };
    return host.noteDown(machine);
  };
  for (const card of changes.removed.cards) {
    await unplug(monitor, "card", card);
    await host.disconnect(card);
    await noteDown({ cards: machine.cards.filter(({ slot }) => slot !== card.slot) });
  }
  for (const disk of changes.removed.disks) {
    await unplug(monitor, "disk", disk);
    await noteDown({ disks: machine.disks.filter(({ slot }) => slot !== disk.slot) });
  }
  // Must come after unplugging, because it deletes the files of removed disks.
  const place = await host.makeDisks();
  for (const disk of changes.grown) {
    await resize(monitor, disk);
    await noteDown({ disks: machine.disks.map((one) => (one.slot === disk.slot ? disk : one)) });
  }
  for (const disk of changes.added.disks) {
    const path = fileOf(place, disk);
    await host.share(path, place.form);
    await plug(monitor, "disk", disk, diskBackend(disk, path, place.form), diskDevice(disk));
    // The qcow2 file may have been created smaller, and only the process that has it open can grow it.
    if (place.form === "qcow2") await resize(monitor, disk);
    await noteDown({ disks: [...machine.disks, disk] });
  }
  for (const card of changes.added.cards) {
    if (!(await isPlugged(monitor, card)))
      await plug(monitor, "card", card, cardBackend(card, await host.connect(card)), cardDevice(card));
    await noteDown({ cards: [...machine.cards, card] });
  }
}

export function fileOf({ disks }: Place, disk: { readonly uuid: string }): string {
  const found = disks.find(({ uuid }) => uuid === disk.uuid);
  if (found === undefined) throw new Error("it has a disk that the registry does not know");
  return found.path;
}

async function resize(monitor: Monitor, disk: MachineDisk): Promise<void> {
  await monitor.tell("block_resize", { "node-name": backendName(disk), size: disk.size * MIB });
}

async function plug(
  monitor: Monitor,
  kind: Kind,
  place: Device,
  backend: Options,
  device: Options,
): Promise<void> {
  if (await isPlugged(monitor, place)) return;
  await removeBackend(monitor, kind, place);
  await monitor.tell(BACKENDS[kind].add, backend);
  await monitor.tell("device_add", device);
}

/** Unplugs a device, which requires the guest's cooperation. */
async function unplug(monitor: Monitor, kind: Kind, place: Device): Promise<void> {
  const lateMs = performance.now() + UNPLUG_MS_MAX;
  await monitor.until(async () => {
    if (!(await isPlugged(monitor, place))) return true;
    if (performance.now() > lateMs)
      throw new Error(`the guest does not let go of a ${kind}; it goes at its next start`);
    // Repeat the unplug request, because a guest that is still booting misses it.
    await monitor.tellAnyway("device_del", { id: deviceName(place) });
    return null;
  }, LOOK_EVERY_MS);
  await removeBackend(monitor, kind, place);
}

function removeBackend(monitor: Monitor, kind: Kind, place: Device): Promise<void> {
  const { remove, by } = BACKENDS[kind];
  return monitor.tellAnyway(remove, { [by]: backendName(place) });
}

async function isPlugged(monitor: Monitor, place: Device): Promise<boolean> {
  const all = await monitor.ask("qom-list", Names, { path: "/machine/peripheral" });
  return all.some(({ name }) => name === deviceName(place));
}
