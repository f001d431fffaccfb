import { Type } from "typebox";

import type { HotPlugHooks, InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import {
  backendName,
  nicBackend,
  nicDevice,
  diffDevices,
  deviceName,
  diskBackend,
  diskDevice,
  isUnchanged,
  type NicConnection,
  type Devices,
  type VmHardware,
  type VmNic,
  type VmDisk,
} from "#shared/instances/qemu-config.ts";
import type { QmpClient } from "./qmp-client.ts";

const MIB = 1024 * 1024;
const UNPLUG_TIMEOUT_MS = 15_000;
const POLL_INTERVAL_MS = 500;

const Names = Type.Array(Type.Object({ name: Type.String() }));

type Device = { readonly slot: number };
type Options = Readonly<Record<string, unknown>>;

const BACKENDS = {
  disk: { add: "blockdev-add", remove: "blockdev-del", by: "node-name" },
  nic: { add: "netdev_add", remove: "netdev_del", by: "id" },
} as const;
type Kind = keyof typeof BACKENDS;

interface HostOperations extends HotPlugHooks {
  /** Lets QEMU open a file. */
  readonly share: (path: string, form: InstancePaths["form"]) => Promise<void>;
  readonly connect: (nic: VmNic) => Promise<NicConnection>;
  readonly disconnect: (nic: VmNic) => Promise<void>;
  readonly saveState: (machine: VmHardware) => Promise<void>;
}

/** Hot-plugs a running VM's disks and NICs. Each step is safe to repeat after an agent crash. */
export async function changeDevices(
  monitor: QmpClient,
  before: VmHardware,
  desired: Devices,
  host: HostOperations,
): Promise<void> {
  const changes = diffDevices(before, desired);
  if (isUnchanged(changes)) return;
  if (changes.removed.disks.length + changes.removed.cards.length > 0) await host.confirm();
  let machine = before;
  const saveState = (changed: Partial<VmHardware>): Promise<void> => {
    machine = { ...machine, ...changed };
    return host.saveState(machine);
  };
  for (const nic of changes.removed.cards) {
    await unplug(monitor, "nic", nic);
    await host.disconnect(nic);
    await saveState({ cards: machine.cards.filter(({ slot }) => slot !== nic.slot) });
  }
  for (const disk of changes.removed.disks) {
    await unplug(monitor, "disk", disk);
    await saveState({ disks: machine.disks.filter(({ slot }) => slot !== disk.slot) });
  }
  // Update the disk files only after unplugging, because the files of removed disks are deleted.
  const paths = await host.ensureDisks();
  for (const disk of changes.grown) {
    await resize(monitor, disk);
    await saveState({ disks: machine.disks.map((one) => (one.slot === disk.slot ? disk : one)) });
  }
  for (const disk of changes.added.disks) {
    const path = diskPathOf(paths, disk);
    await host.share(path, paths.form);
    await plug(monitor, "disk", disk, diskBackend(disk, path, paths.form), diskDevice(disk));
    // The qcow2 file may have been created smaller, and only the process that has it open can grow it.
    if (paths.form === "qcow2") await resize(monitor, disk);
    await saveState({ disks: [...machine.disks, disk] });
  }
  for (const nic of changes.added.cards) {
    if (!(await isPlugged(monitor, nic)))
      await plug(monitor, "nic", nic, nicBackend(nic, await host.connect(nic)), nicDevice(nic));
    await saveState({ cards: [...machine.cards, nic] });
  }
}

export function diskPathOf({ disks }: InstancePaths, disk: { readonly uuid: string }): string {
  const found = disks.find(({ uuid }) => uuid === disk.uuid);
  if (found === undefined) throw new Error("the VM has a disk that is not in the registry");
  return found.path;
}

async function resize(monitor: QmpClient, disk: VmDisk): Promise<void> {
  await monitor.execute("block_resize", { "node-name": backendName(disk), size: disk.size * MIB });
}

async function plug(
  monitor: QmpClient,
  kind: Kind,
  position: Device,
  backend: Options,
  device: Options,
): Promise<void> {
  if (await isPlugged(monitor, position)) return;
  await removeBackend(monitor, kind, position);
  await monitor.execute(BACKENDS[kind].add, backend);
  await monitor.execute("device_add", device);
}

/** Unplugs a device, which requires the guest's cooperation. */
async function unplug(monitor: QmpClient, kind: Kind, position: Device): Promise<void> {
  const deadlineMs = performance.now() + UNPLUG_TIMEOUT_MS;
  await monitor.pollUntil(async () => {
    if (!(await isPlugged(monitor, position))) return true;
    if (performance.now() > deadlineMs)
      throw new Error(
        `the guest did not release a ${kind === "disk" ? "disk" : "NIC"}; the device will be removed at the VM's next start`,
      );
    // Repeat the unplug request, because a guest that is still booting misses it.
    await monitor.tryExecute("device_del", { id: deviceName(position) });
    return null;
  }, POLL_INTERVAL_MS);
  await removeBackend(monitor, kind, position);
}

function removeBackend(monitor: QmpClient, kind: Kind, position: Device): Promise<void> {
  const { remove, by } = BACKENDS[kind];
  return monitor.tryExecute(remove, { [by]: backendName(position) });
}

async function isPlugged(monitor: QmpClient, position: Device): Promise<boolean> {
  const all = await monitor.query("qom-list", Names, { path: "/machine/peripheral" });
  return all.some(({ name }) => name === deviceName(position));
}
