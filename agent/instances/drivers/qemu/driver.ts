import type { Socket } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { Type, type Static } from "typebox";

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
} from "#agent/instances/drivers/driver.ts";
import type { InstancePortAllocator } from "#agent/instances/drivers/port-allocator.ts";
import type { ImageCache } from "#agent/instances/drivers/guest/image-cache.ts";
import { GuestStateFiles } from "#agent/instances/drivers/guest/state-files.ts";
import type { TapDevices } from "#agent/instances/drivers/guest/tap-devices.ts";
import type { InstanceUsage, SystemSetting } from "#agent/ports/instances.ts";
import { QEMU } from "#agent/host/programs/qemu-detection.ts";
import type { ResolvedNic } from "#shared/instances/nics.ts";
import { seedFiles } from "#shared/instances/cloud-init.ts";
import {
  qemuArguments,
  nicModelOf,
  diffDevices,
  requireHypervisorSupport,
  isUnchanged,
  VmHardware,
  newVmHardware,
  processLimitsOf,
  replicaQemuArguments,
  type NicConnection,
  type Devices,
  type Hypervisor,
  type VmNic,
  type VmDisk,
} from "#shared/instances/qemu-config.ts";
import { MigrationRole } from "#shared/instances/migration-outcome.ts";
import { parametersOf } from "#shared/model/hypervisor-parameters.ts";
import { copyImage } from "./disk-image.ts";
import { QemuWorkDir } from "./working-directory.ts";
import { changeDevices, diskPathOf } from "./hot-plug.ts";
import {
  beginReceiving,
  KEY_USER,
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
import { seedDisk } from "./cloud-init-disk.ts";
import { queryDiskIo } from "./disk-io-stats.ts";

const MACHINE_FILE = fileURLToPath(new URL("./machine.sh", import.meta.url));
const START_TIMEOUT_MS = 30_000;
const START_POLL_MS = 20;
/** Sockets and files in QEMU's working directory. */
const FILES = ["monitor", "mirror", "changes", "serial", "vnc", "seed", "key", "replica-key"] as const;

const VmState = Type.Object({
  machine: VmHardware,
  /** QEMU's working directory. */
  home: Type.String(),
  migration: Type.Optional(MigrationRole),
  /** Set if this QEMU only receives writes for a disk replica; see `RunningStatus`. */
  replicaEpoch: Type.Optional(Type.Integer()),
  isMirrored: Type.Optional(Type.Literal(true)),
});
type VmState = Readonly<Static<typeof VmState>>;

interface Deps {
  /** Runs QEMU like any program: adopts it after a restart, applies limits, and kills it when its lease expires. */
  readonly runner: Runner;
  readonly images: Pick<ImageCache, "find">;
  readonly taps: TapDevices;
  readonly ports: InstancePortAllocator;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly directory: string;
  readonly systems: readonly SystemSetting[];
  /** The hypervisor, or the reason why this host cannot run VMs. */
  readonly hypervisor: Hypervisor | string;
  /** File name suffix that distinguishes this host's files from other hosts' in a shared directory. */
  readonly tag: string;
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
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #stateFiles: GuestStateFiles<typeof VmState>;
  readonly #files: Readonly<Record<(typeof FILES)[number], string>>;
  readonly #traffic = new Map<string, InstanceUsage>();
  /** Tail of each VM's queue of monitor sessions. */
  readonly #monitorQueues = new Map<string, Promise<unknown>>();

  constructor(deps: Deps, options: Options) {
    const { tag } = options;
    this.#deps = deps;
    this.#options = options;
    this.#stateFiles = new GuestStateFiles(options.directory, "machine.json", VmState);
    this.#files = Object.fromEntries(FILES.map((name) => [name, `${name}-${tag}`])) as never;
  }

  async list(): Promise<readonly string[]> {
    return (await this.#stateFiles.getMany(await this.#deps.runner.list())).map(([uuid]) => uuid);
  }

  async inspect(uuid: string): Promise<DriverStatus> {
    const observed = await this.#deps.runner.inspect(uuid);
    if (observed.state === "ended")
      return observed.code === 0 && observed.well
        ? { ...observed, why: "its guest has powered off" }
        : observed;
    const vmState = observed.state === "up" ? await this.#stateFiles.get(uuid) : null;
    return observed.state === "up" && vmState !== null ? runningStatusOf(observed, vmState) : observed;
  }

  async install(
    { system }: Pick<LaunchSpec, "system">,
    { disks: [first] }: InstancePaths,
    signal: AbortSignal,
  ): Promise<void> {
    const { image } = this.#systemOf(system);
    if (image === null) return;
    if (first === undefined) throw new Error(`${system} needs a disk`);
    await copyImage({ ...image, path: await this.#deps.images.find(image, signal) }, first, signal);
  }

  async start(launch: LaunchSpec): Promise<RunningStatus> {
    const { memory, vcpus, hvparams } = launch;
    const machine = newVmHardware(
      { memory, vcpus, ...devicesOf(launch) },
      parametersOf(hvparams),
      this.#hypervisor,
    );
    return this.#run(launch, { machine, home: launch.home });
  }

  /** Hot-plugs disks and NICs to match the desired state, and recovers a guest that QEMU has paused. */
  async hotPlug(desired: DesiredInstance, disks: Devices["disks"], hooks: HotPlugHooks): Promise<void> {
    const { uuid } = desired;
    const vmState = await this.#stateFiles.require(uuid);
    if (vmState.migration !== undefined) return;
    const devices = { disks: sizesOf(disks), cards: nicsOf(desired) };
    await this.#withMonitor(uuid, async (monitor, home) => {
      await this.#recoverPausedGuest(uuid, monitor);
      const cards = await this.#deps.taps.trafficOf(vmState.machine.cards.filter(({ link }) => link !== ""));
      this.#traffic.set(uuid, { uuid, ...(await queryDiskIo(monitor)), ...cards });
      await changeDevices(monitor, vmState.machine, devices, {
        ...hooks,
        // The root helper has already given the VM's unit access to the volume.
        share: async (path, form) =>
          form === "volume" && process.getuid?.() !== 0 ? undefined : home.share(path),
        connect: async (nic) => {
          await this.#connect({ ...desired, home: vmState.home }, nic);
          return this.#connectionOf(nic, null);
        },
        disconnect: (nic) => this.#deps.taps.remove(nic),
        saveState: (machine) => this.#stateFiles.put(uuid, { ...vmState, machine }),
      });
    });
  }

  /** Returns the VM hardware that a migration target must reproduce. Rejects while device changes are pending. */
  async machineOf(desired: DesiredInstance, disks: Devices["disks"]): Promise<VmHardware> {
    const { machine } = await this.#stateFiles.require(desired.uuid);
    if (isUnchanged(diffDevices(machine, { disks, cards: nicsOf(desired) }))) return machine;
    throw new Error("its disks or cards are not as they are to be yet");
  }

  /** Starts a VM that waits for an incoming migration on the local address `host`. */
  async receive(
    launch: LaunchSpec,
    sourceVm: VmHardware,
    { host, ...session }: MigrationSession & { readonly host: string },
  ): Promise<MigrationEndpoint> {
    const { uuid, home } = launch;
    const { ports } = this.#deps;
    requireHypervisorSupport(sourceVm, this.#hypervisor);
    // The same NICs may connect to different bridges on this host.
    const localNics = nicsOf(launch);
    const cards = sourceVm.cards.map((nic) => ({
      ...nic,
      link: localNics.find((one) => one.uuid === nic.uuid)?.link ?? "",
    }));
    await this.#run(launch, { machine: { ...sourceVm, cards }, home, migration: session.part });
    const holders = [`${uuid} memory`, `${uuid} disks`] as const;
    try {
      const at = { host, memory: await ports.allocate(holders[0]), disks: await ports.allocate(holders[1]) };
      await this.#withMonitor(uuid, async (monitor, directory) =>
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
    return this.#withMonitor(uuid, async (monitor, home) => {
      const vmState = await this.#stateFiles.require(uuid);
      await this.#stateFiles.put(uuid, { ...vmState, migration: session.part });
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
    if ((await this.inspect(uuid)).state !== "up") await this.#runReplica(launch, epoch);
    const holder = `${uuid} replica`;
    try {
      const port = await ports.allocate(holder);
      await this.#withMonitor(uuid, async (monitor, home) => {
        const keyDirectory = await writeKey(home, this.#files["replica-key"], key);
        await serveDisks(monitor, (await this.#stateFiles.require(uuid)).machine.disks, {
          host,
          port,
          keyDirectory,
        });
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
    await this.#withMonitor(uuid, drain).catch(() => undefined);
  }

  /** Opens the VM's disk mirror. Only one may be open at a time. */
  async mirrorOf(uuid: string): Promise<DiskMirror> {
    const home = new QemuWorkDir((await this.#stateFiles.require(uuid)).home);
    const monitor = await QmpClient.open(await home.connect(this.#files.mirror));
    return new DiskMirror({
      monitor,
      home,
      disks: async () => (await this.#stateFiles.require(uuid)).machine.disks,
      writeKey: (key) => writeKey(home, this.#files["replica-key"], key),
      socket: this.#files.changes,
    });
  }

  waitForIncomingMigration(uuid: string): Promise<void> {
    return this.#withMonitor(uuid, waitForLoadedState);
  }

  async finishMigration(uuid: string): Promise<void> {
    await this.#withMonitor(uuid, async (monitor, home) => {
      const { migration, ...vmState } = await this.#stateFiles.require(uuid);
      if (migration === undefined) return;
      // The source host's disks are identical at this point, so start tracking changes now.
      if (migration.side === "destination" && vmState.isMirrored)
        await trackDirtyBlocks(monitor, vmState.machine.disks);
      await (migration.side === "source" ? resumeOnSource(monitor) : resumeOnTarget(monitor));
      await home.remove(this.#files.key);
      await this.#stateFiles.put(uuid, vmState);
    });
  }

  /** Connects to a VM's console, which accepts one connection at a time. */
  async console(uuid: string, which: "serial" | "vnc"): Promise<Socket> {
    const home = new QemuWorkDir((await this.#stateFiles.require(uuid)).home);
    return await home.connect(this.#files[which]);
  }

  /** Presses the VM's power button. */
  async requestStop(uuid: string): Promise<void> {
    if ((await this.#stateFiles.get(uuid)) !== null) await this.#deps.runner.requestStop(uuid);
  }

  async kill(uuid: string): Promise<void> {
    await this.#deps.runner.kill(uuid);
    this.#traffic.delete(uuid);
    const vmState = await this.#stateFiles.get(uuid);
    if (vmState === null) return;
    for (const nic of vmState.machine.cards) await this.#deps.taps.remove(nic);
    // The working directory may have been removed along with the disks.
    const home = new QemuWorkDir(vmState.home);
    for (const name of Object.values(this.#files)) await home.remove(name).catch(() => {});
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
    await this.#stateFiles.remove(uuid);
  }

  async remove(uuid: string): Promise<void> {
    await this.#stateFiles.remove(uuid);
    await this.#deps.runner.remove(uuid);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // VMs keep running when the agent stops.
  }

  get #hypervisor(): Hypervisor {
    const { hypervisor } = this.#options;
    if (typeof hypervisor === "string") throw new Error(hypervisor);
    return hypervisor;
  }

  #systemOf(name: string): Pick<SystemSetting, "user"> & NonNullable<SystemSetting["boot"]> {
    const { boot, user = null } =
      this.#options.systems.find((one) => one.name === name && one.kind === this.kind) ?? {};
    if (boot === undefined) throw new Error(`this host does not offer ${name}`);
    return { ...boot, user };
  }

  async #runReplica(launch: LaunchSpec, replicaEpoch: number): Promise<void> {
    const { uuid, name, home } = launch;
    const empty = { memory: 1, vcpus: 1, disks: sizesOf(launch.disks), cards: [] };
    const machine = newVmHardware(empty, parametersOf({ kvm_flag: "disabled" }), this.#hypervisor);
    await this.#stateFiles.put(uuid, { machine, home, replicaEpoch });
    const environment = { name, files: this.#files, fileOf: (disk: VmDisk) => diskPathOf(launch, disk) };
    const command = () => [QEMU, ...replicaQemuArguments(machine.disks, environment)] as const;
    const program = { command, user: this.#systemOf(launch.system).user };
    // `run` is 0 because a replica process does not satisfy any start request.
    await this.#deps.runner.start({ ...launch, ...processLimitsOf(machine), run: 0, params: {}, program });
    await this.#waitForMonitor(uuid);
  }

  async #run(launch: LaunchSpec, vmState: VmState): Promise<RunningStatus> {
    const { uuid, name, system, params, isMirrored } = launch;
    const { machine } = vmState;
    const { user, ...boot } = this.#systemOf(system);
    await this.#stateFiles.put(uuid, { ...vmState, ...(isMirrored && { isMirrored }) });
    const home = new QemuWorkDir(launch.home);
    for (const file of Object.values(this.#files)) await home.remove(file);
    await home.write(
      this.#files.seed,
      await seedDisk(seedFiles(launch), join(this.#options.directory, uuid, "seed")),
    );
    for (const nic of machine.cards) await this.#connect(launch, nic);
    const { root_path: root, kernel_args: extraArgs } = parametersOf(launch.hvparams);
    const append = ["console=ttyS0", boot.kernel?.args, root && `root=${root}`, extraArgs]
      .filter(Boolean)
      .join(" ");
    const guestPort = Number(params["guest_port"]);
    const forwards = Number.isInteger(guestPort) && guestPort > 0 && guestPort <= 65_535;
    const forwarded = forwards ? machine.cards.find(({ link }) => link === "") : undefined;
    const command = (port: number): readonly [string, ...string[]] => [
      "bash",
      MACHINE_FILE,
      QEMU,
      ...qemuArguments(machine, {
        name,
        uuid,
        files: this.#files,
        fileOf: (disk) => diskPathOf(launch, disk),
        form: launch.form,
        connectionOf: (nic) => this.#connectionOf(nic, nic === forwarded ? [port, guestPort] : null),
        kernel: boot.kernel && { ...boot.kernel, append },
        isMigrationTarget: vmState.migration !== undefined,
        isMirrored: isMirrored === true,
        exitsOnPanic: this.#hypervisor.exitsOnPanic,
      }),
    ];
    const program = { command, user, isMachine: true } as const;
    // The guest's parameters are not passed to the QEMU process.
    const { port } = params;
    const own = { ...processLimitsOf(machine), params: port === undefined ? {} : { port } };
    const up = await this.#deps.runner.start({ ...launch, ...own, program });
    await this.#waitForMonitor(uuid);
    return runningStatusOf(up, vmState);
  }

  async #waitForMonitor(uuid: string): Promise<void> {
    const deadlineMs = performance.now() + START_TIMEOUT_MS;
    for (;;) {
      const error = await this.#withMonitor(uuid, statusOf).then(
        () => null,
        (reason: unknown) => reason as Error,
      );
      if (error === null) return;
      const observed = await this.#deps.runner.inspect(uuid);
      if (observed.state === "ended")
        throw new Error(observed.outputTail?.trim().split("\n").at(-1) || observed.why);
      if (performance.now() > deadlineMs) throw error;
      await sleep(START_POLL_MS);
    }
  }

  /** Kills or resumes a guest that QEMU has paused because of an error. */
  async #recoverPausedGuest(uuid: string, monitor: QmpClient): Promise<void> {
    const status = await statusOf(monitor);
    if (status === "internal-error" || status === "guest-panicked") await this.#deps.runner.kill(uuid);
    if (status !== "io-error") return;
    // Resuming retries the failed write, so the guest only sees a delay.
    await monitor.execute("cont");
    throw new Error("its guest waits, as its host's disk is full or fails");
  }

  async #connect(
    launch: DesiredInstance & Pick<InstancePaths, "home">,
    { uuid, link }: VmNic,
  ): Promise<void> {
    const nic = launch.cards.find((one) => one.uuid === uuid);
    if (link === "" || nic === undefined) return;
    await this.#deps.taps.create(
      nic,
      await this.#deps.runner.ownerOf(launch, this.#systemOf(launch.system).user),
    );
  }

  #connectionOf(nic: VmNic, forward: readonly [number, number] | null): NicConnection {
    return nic.link === "" ? { forward } : { tap: this.#deps.taps.nameOf(nic) };
  }

  async #channelOf({ disks }: VmHardware, { key, sharesDisks }: MigrationSession, home: QemuWorkDir) {
    return { keyDirectory: await writeKey(home, this.#files.key, key), disks: sharesDisks ? [] : disks };
  }

  /** Runs `work` with a connection to the VM's monitor. Calls are serialized per VM. */
  async #withMonitor<T>(
    uuid: string,
    work: (monitor: QmpClient, home: QemuWorkDir) => Promise<T>,
  ): Promise<T> {
    const run = async (): Promise<T> => {
      const home = new QemuWorkDir((await this.#stateFiles.require(uuid)).home);
      using monitor = await QmpClient.open(await home.connect(this.#files.monitor));
      return await work(monitor, home);
    };
    const result = (this.#monitorQueues.get(uuid) ?? Promise.resolve()).then(run, run);
    this.#monitorQueues.set(uuid, result);
    try {
      return await result;
    } finally {
      if (this.#monitorQueues.get(uuid) === result) this.#monitorQueues.delete(uuid);
    }
  }
}

async function writeKey(home: QemuWorkDir, name: string, key: string): Promise<string> {
  await home.write(`${name}/keys.psk`, `${KEY_USER}:${key}\n`);
  return name;
}

function runningStatusOf(
  up: RunningStatus,
  { machine: { memory, vcpus }, migration, replicaEpoch }: VmState,
): RunningStatus {
  return { ...up, memory, vcpus, ...(migration && { migration }), ...(replicaEpoch && { replicaEpoch }) };
}

function devicesOf(launch: LaunchSpec): Devices {
  return { disks: sizesOf(launch.disks), cards: nicsOf(launch) };
}

function sizesOf(disks: Devices["disks"]): Devices["disks"] {
  return disks.map(({ uuid, size }) => ({ uuid, size }));
}

function nicsOf({ cards, hvparams }: Pick<LaunchSpec, "cards" | "hvparams">): Devices["cards"] {
  const model = nicModelOf(parametersOf(hvparams));
  const linkOf = ({ mode, link, vlan }: ResolvedNic): string =>
    link === "" ? "" : `${mode} ${link} ${vlan}`;
  return cards.map((nic) => ({ uuid: nic.uuid, mac: nic.mac, model, link: linkOf(nic) }));
}
