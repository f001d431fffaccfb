import type { Socket } from "node:net";

import type {
  HotPlugHooks,
  Driver,
  LaunchSpec,
  Limits,
  InstancePaths,
  Runner,
  DriverStatus,
  RunningStatus,
  DesiredInstance,
} from "#agent/instances/drivers/driver-interface.ts";
import type { InstancePortAllocator } from "#agent/instances/drivers/port-allocator.ts";
import type { ImageCache } from "#agent/instances/drivers/guest/image-cache.ts";
import type { TapDevices } from "#agent/instances/drivers/guest/tap-devices.ts";
import type { InstanceUsage } from "#agent/ports/instances.ts";
import type { InstanceNetwork } from "#agent/ports/network.ts";
import type { ResolvedNic } from "#shared/instances/nics.ts";
import {
  firmwareOf,
  nicModelOf,
  diffDevices,
  requireHypervisorSupport,
  isUnchanged,
  type VmHardware,
  newVmHardware,
  withNewHardware,
  type Devices,
} from "#shared/instances/qemu-config.ts";
import type { MigrationRole } from "#shared/instances/migration-outcome.ts";
import { parametersOf } from "#shared/model/hypervisor-parameters.ts";
import { bootsOnlyWithUefi, copyImage } from "./copy-disk-image.ts";
import { QemuWorkDir } from "./working-directory.ts";
import { changeDevices } from "./hot-plug.ts";
import {
  beginReceiving,
  migrateOut,
  statusOf,
  resumeOnSource,
  resumeOnTarget,
  waitForLoadedState,
  type MigrationEndpoint,
  type MigrationOptions,
} from "./migration.ts";
import { drain, DiskMirror, serveDisks, trackDirtyBlocks } from "./disk-mirror.ts";
import { QmpClient } from "./qmp-client.ts";
import { queryDiskIo } from "./disk-io-stats.ts";
import { sizesOf, VmLauncher, type QemuOptions } from "./vm-launcher.ts";
import { runningStatusOf, VmStore } from "./vm-store.ts";
import { DiskSnapshots } from "./disk-snapshots.ts";
import { tlsKeyFiles } from "./tls-keys.ts";

interface Deps {
  /** Runs QEMU like any program: adopts it after a restart, applies limits, and kills it when its lease expires. */
  readonly runner: Runner;
  readonly images: Pick<ImageCache, "find">;
  readonly taps: TapDevices;
  readonly ports: InstancePortAllocator;
  readonly network?: Pick<InstanceNetwork, "permit"> | undefined;
}

/** The parameters of one migration, shared by its source and target hosts. */
export interface MigrationSession {
  readonly part: MigrationRole;
  /** Hex-encoded TLS key, used for this migration only. */
  readonly key: string;
  readonly sharesDisks: boolean;
}

/** Runs virtual machines with QEMU. */
export class QemuDriver implements Driver {
  readonly kind = "vm";
  readonly snapshots: DiskSnapshots;
  readonly #deps: Deps;
  readonly #launcher: VmLauncher;
  readonly #vms: VmStore;
  readonly #traffic = new Map<string, InstanceUsage>();

  constructor(deps: Deps, options: QemuOptions) {
    this.#deps = deps;
    this.#vms = new VmStore(options.directory, options.tag);
    this.snapshots = new DiskSnapshots(this.#vms);
    this.#launcher = new VmLauncher(deps, this.#vms, options);
  }

  async list(): Promise<readonly string[]> {
    return (await this.#vms.getMany(await this.#deps.runner.list())).map(([uuid]) => uuid);
  }

  async inspect(uuid: string): Promise<DriverStatus> {
    const status = await this.#deps.runner.inspect(uuid);
    if (status.state === "ended" && status.code === 0 && status.well)
      return { ...status, why: "the guest powered off" };
    if (status.state !== "up") return status;
    const vmState = await this.#vms.get(uuid);
    return vmState === null ? status : runningStatusOf(status, vmState);
  }

  async install(
    { system: imageName, params }: Pick<LaunchSpec, "system" | "params">,
    { disks: [first] }: InstancePaths,
    signal: AbortSignal,
  ): Promise<void> {
    const { image, kernel } = this.#launcher.imageOf(imageName);
    if (image === null) return;
    if (first === undefined) throw new Error(`image ${imageName} needs a disk`);
    await copyImage({ ...image, path: await this.#deps.images.find(image, signal) }, first, signal);
    if (kernel === null && firmwareOf(params).firmware === undefined && (await bootsOnlyWithUefi(first.path)))
      throw new Error(
        `image ${imageName} boots only with UEFI; give the instance the parameter firmware=uefi`,
      );
  }

  async start(launch: LaunchSpec): Promise<RunningStatus> {
    const { memory, vcpus, hvparams } = launch;
    const hardware = newVmHardware(
      { memory, vcpus, disks: sizesOf(launch.disks), cards: nicsOf(launch) },
      parametersOf(hvparams),
      this.#launcher.hypervisor,
    );
    const machine = withNewHardware({ ...hardware, ...firmwareOf(launch.params) });
    return this.#launcher.run(launch, { machine, home: launch.home });
  }

  /** Hot-plugs disks and NICs to match the desired state, and recovers a guest that QEMU has paused. */
  async hotPlug(desired: DesiredInstance, disks: Devices["disks"], hooks: HotPlugHooks): Promise<void> {
    const { uuid } = desired;
    const vmState = await this.#vms.require(uuid);
    if (vmState.migration !== undefined) return;
    const devices = { disks: sizesOf(disks), cards: nicsOf(desired) };
    if (isUnchanged(diffDevices(vmState.machine, devices))) await this.snapshots.recover(uuid);
    else await this.snapshots.interrupt(uuid, "the VM's disks or NICs are changing");
    await this.#vms.withMonitor(uuid, async (monitor, home) => {
      await this.#recoverPausedGuest(uuid, monitor);
      const nics = await this.#deps.taps.trafficOf(vmState.machine.cards.filter(({ link }) => link !== ""));
      this.#traffic.set(uuid, { uuid, ...(await queryDiskIo(monitor)), ...nics });
      await changeDevices(monitor, vmState.machine, devices, {
        ...hooks,
        // The root helper has already given the VM's unit access to the volume.
        share: async (path, form) =>
          form === "volume" && process.getuid?.() !== 0 ? undefined : home.share(path),
        connect: async (nic) => {
          await this.#launcher.connect({ ...desired, home: vmState.home }, nic);
          return this.#launcher.connectionOf(nic, null);
        },
        disconnect: (nic) => this.#deps.taps.remove(nic),
        saveState: (machine) => this.#vms.put(uuid, { ...vmState, machine }),
      });
    });
  }

  /** Returns the VM hardware that a migration target must reproduce. Rejects while device changes are pending. */
  async machineOf(desired: DesiredInstance, disks: Devices["disks"]): Promise<VmHardware> {
    const { machine } = await this.#vms.require(desired.uuid);
    if (isUnchanged(diffDevices(machine, { disks, cards: nicsOf(desired) }))) return machine;
    throw new Error("the VM has pending disk or NIC changes");
  }

  /** Starts a VM that waits for an incoming migration on the local address `host`. */
  async receive(
    launch: LaunchSpec,
    sourceVm: VmHardware,
    { host, ...session }: MigrationSession & { readonly host: string },
  ): Promise<MigrationEndpoint> {
    const { uuid, home } = launch;
    const { ports } = this.#deps;
    requireHypervisorSupport(sourceVm, this.#launcher.hypervisor);
    // The same NICs may connect to different bridges on this host.
    const localNics = nicsOf(launch);
    const nics = sourceVm.cards.map((nic) => ({
      ...nic,
      link: localNics.find((one) => one.uuid === nic.uuid)?.link ?? "",
    }));
    await this.#launcher.run(launch, {
      machine: { ...sourceVm, cards: nics },
      home,
      migration: session.part,
    });
    const holders = [`${uuid} memory`, `${uuid} disks`] as const;
    try {
      const at = { host, memory: await ports.allocate(holders[0]), disks: await ports.allocate(holders[1]) };
      await this.#vms.withMonitor(uuid, async (monitor, directory) =>
        beginReceiving(monitor, { at, ...(await this.#channelOf(sourceVm, session, directory)) }),
      );
      return at;
    } finally {
      for (const holder of holders) ports.release(holder);
    }
  }

  /** Migrates the VM out; see migration.ts. Call `finishMigration` afterwards, whatever the outcome. */
  async send(
    uuid: string,
    at: MigrationEndpoint,
    session: MigrationSession,
    options: MigrationOptions,
  ): Promise<number> {
    await this.snapshots.interrupt(uuid, "the VM is migrating");
    using _permit = await this.#deps.network?.permit({ uuid, host: at.host, port: at.disks });
    return await this.#vms.withMonitor(uuid, async (monitor, home) => {
      const vmState = await this.#vms.require(uuid);
      await this.#vms.put(uuid, { ...vmState, migration: session.part });
      return migrateOut(monitor, { at, ...(await this.#channelOf(vmState.machine, session, home)) }, options);
    });
  }

  /**
   * Accepts writes to a disk replica on the local address `host` and returns the port. If a VM is awaiting a migration
   * here, its QEMU serves the replica.
   */
  async serveReplica(
    launch: LaunchSpec,
    { epoch, key, host }: { readonly epoch: number; readonly key: string; readonly host: string },
  ): Promise<number> {
    const { uuid } = launch;
    const { ports } = this.#deps;
    if ((await this.inspect(uuid)).state !== "up") await this.#launcher.runReplica(launch, epoch);
    const holder = `${uuid} replica`;
    try {
      const port = await ports.allocate(holder);
      await this.#vms.withMonitor(uuid, async (monitor, home) => {
        const keyDirectory = await writeKey(home, this.#vms.files["replica-key"], key);
        const { machine } = await this.#vms.require(uuid);
        await serveDisks(monitor, machine.disks, { host, port, keyDirectory });
      });
      return port;
    } finally {
      ports.release(holder);
    }
  }

  /**
   * Makes the replica's QEMU wait for in-flight writes. If its disk hangs, it stops responding and the primary host
   * drops the replica.
   */
  async drainReplica(uuid: string): Promise<void> {
    await this.#vms.withMonitor(uuid, drain).catch(() => undefined);
  }

  /** Opens the handle that controls replication of a VM's disks. Only one may be open at a time. */
  async mirrorOf(uuid: string): Promise<DiskMirror> {
    const home = await this.#vms.homeOf(uuid);
    const monitor = await QmpClient.open(await home.connect(this.#vms.files.mirror));
    return new DiskMirror({
      monitor,
      home,
      disks: async () => (await this.#vms.require(uuid)).machine.disks,
      writeKey: (key) => writeKey(home, this.#vms.files["replica-key"], key),
      socket: this.#vms.files.changes,
      permit: async (host, port) => this.#deps.network?.permit({ uuid, host, port }),
    });
  }

  waitForIncomingMigration(uuid: string): Promise<void> {
    return this.#vms.withMonitor(uuid, waitForLoadedState);
  }

  async finishMigration(uuid: string): Promise<void> {
    await this.#vms.withMonitor(uuid, async (monitor, home) => {
      const { migration, ...vmState } = await this.#vms.require(uuid);
      if (migration === undefined) return;
      // The migration source's disks are identical at this point, so start tracking dirty blocks now.
      if (migration.side === "destination" && vmState.isMirrored)
        await trackDirtyBlocks(monitor, vmState.machine.disks);
      await (migration.side === "source" ? resumeOnSource(monitor) : resumeOnTarget(monitor));
      await home.remove(this.#vms.files.key);
      await this.#vms.put(uuid, vmState);
    });
  }

  /** Connects to a VM's console, which accepts one connection at a time. */
  async console(uuid: string, which: "serial" | "vnc"): Promise<Socket> {
    const home = await this.#vms.homeOf(uuid);
    return await home.connect(this.#vms.files[which]);
  }

  /** Presses the VM's power button. */
  async requestStop(uuid: string): Promise<void> {
    if ((await this.#vms.get(uuid)) !== null) await this.#deps.runner.requestStop(uuid);
  }

  async kill(uuid: string): Promise<void> {
    await this.#deps.runner.kill(uuid);
    this.#traffic.delete(uuid);
    this.snapshots.forget(uuid);
    const vmState = await this.#vms.get(uuid);
    if (vmState === null) return;
    for (const nic of vmState.machine.cards) await this.#deps.taps.remove(nic);
    // QEMU's working directory may have been removed along with the VM's disks.
    const home = new QemuWorkDir(vmState.home);
    for (const name of Object.values(this.#vms.files)) await home.remove(name).catch(() => {});
  }

  killAndKeepStopped(uuid: string, why: string): Promise<void> {
    return this.#deps.runner.killAndKeepStopped(uuid, why);
  }

  diskUsageBytes(uuid: string, directory: string): Promise<number> {
    return this.#deps.runner.diskUsageBytes(uuid, directory);
  }

  async setLimits(_uuid: string, _limits: Limits): Promise<boolean> {
    return false;
  }

  /** Returns disk and network I/O, as sampled by `hotPlug`. The runner reports memory and CPU usage. */
  async usage(): Promise<readonly InstanceUsage[]> {
    return [...this.#traffic.values()];
  }

  async clearState(uuid: string): Promise<void> {
    await this.#deps.runner.clearState(uuid);
    await this.#vms.remove(uuid);
  }

  async remove(uuid: string): Promise<void> {
    await this.#vms.remove(uuid);
    await this.#deps.runner.remove(uuid);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // VMs keep running when the agent stops.
  }

  /** Kills or resumes a guest that QEMU has paused because of an error. */
  async #recoverPausedGuest(uuid: string, monitor: QmpClient): Promise<void> {
    const status = await statusOf(monitor);
    if (status === "internal-error" || status === "guest-panicked") await this.#deps.runner.kill(uuid);
    if (status !== "io-error") return;
    // Resuming the VM retries the failed disk write, so the guest only sees a delay.
    await monitor.execute("cont");
    throw new Error("the VM is paused because the host's disk is full or failing");
  }

  async #channelOf({ disks }: VmHardware, { key, sharesDisks }: MigrationSession, home: QemuWorkDir) {
    return { keyDirectory: await writeKey(home, this.#vms.files.key, key), disks: sharesDisks ? [] : disks };
  }
}

async function writeKey(home: QemuWorkDir, name: string, key: string): Promise<string> {
  await home.writeDirectory(name, tlsKeyFiles(key));
  return name;
}

function nicsOf({
  resolvedNics: nics,
  hvparams,
}: Pick<LaunchSpec, "resolvedNics" | "hvparams">): Devices["cards"] {
  const model = nicModelOf(parametersOf(hvparams));
  const linkOf = ({ mode, link, vlan }: ResolvedNic): string =>
    link === "" ? "" : `${mode} ${link} ${vlan}`;
  return nics.map((nic) => ({ uuid: nic.uuid, mac: nic.mac, model, link: linkOf(nic) }));
}
