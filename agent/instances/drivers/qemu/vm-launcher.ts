import { isIPv4 } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import type {
  LaunchSpec,
  InstancePaths,
  Runner,
  RunningStatus,
  DesiredInstance,
} from "#agent/instances/drivers/driver-interface.ts";
import { exists } from "#agent/instances/drivers/file-exists.ts";
import { hostNameServers } from "#agent/instances/drivers/guest/host-name-servers.ts";
import type { TapDevices } from "#agent/instances/drivers/guest/tap-devices.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";
import { QEMU } from "#agent/host/programs/qemu-detection.ts";
import { seedFiles, type HostNetwork } from "#shared/instances/cloud-init.ts";
import {
  qemuArguments,
  newVmHardware,
  processLimitsOf,
  replicaQemuArguments,
  UEFI_FIRMWARE,
  type NicConnection,
  type PortForward,
  type Devices,
  type Hypervisor,
  type VmNic,
  type VmDisk,
} from "#shared/instances/qemu-config.ts";
import { parametersOf } from "#shared/model/hypervisor-parameters.ts";
import { whyUnfitForVm } from "#shared/model/instance-environment.ts";
import { QemuWorkDir } from "./working-directory.ts";
import { diskPathOf } from "./hot-plug.ts";
import { statusOf } from "./migration.ts";
import { seedDisk } from "./cloud-init-disk.ts";
import { runningStatusOf, type VmState, type VmStore } from "./vm-store.ts";

const MACHINE_FILE = fileURLToPath(new URL("./machine.sh", import.meta.url));
const START_TIMEOUT_MS = 30_000;
const START_POLL_MS = 20;

interface Deps {
  readonly runner: Runner;
  readonly taps: TapDevices;
}

export interface QemuOptions {
  /** Contains one subdirectory per instance. */
  readonly directory: string;
  readonly imageSettings: readonly ImageSetting[];
  /** The hypervisor, or the reason why this host cannot run VMs. */
  readonly hypervisor: Hypervisor | string;
  /** File name suffix that distinguishes this host's files from other hosts' in a shared directory. */
  readonly tag: string;
}

/** Starts QEMU processes, with their seed disks and network devices. */
export class VmLauncher {
  readonly #deps: Deps;
  readonly #vms: VmStore;
  readonly #options: QemuOptions;

  constructor(deps: Deps, vms: VmStore, options: QemuOptions) {
    this.#deps = deps;
    this.#vms = vms;
    this.#options = options;
  }

  get hypervisor(): Hypervisor {
    const { hypervisor } = this.#options;
    if (typeof hypervisor === "string") throw new Error(hypervisor);
    return hypervisor;
  }

  imageOf(name: string): Pick<ImageSetting, "user"> & NonNullable<ImageSetting["boot"]> {
    const { boot, user = null } =
      this.#options.imageSettings.find((one) => one.name === name && one.kind === "vm") ?? {};
    if (boot === undefined) throw new Error(`this host does not offer image ${name}`);
    return { ...boot, user };
  }

  async runReplica(launch: LaunchSpec, replicaEpoch: number): Promise<void> {
    const { uuid, name, home } = launch;
    const empty = { memory: 1, vcpus: 1, disks: sizesOf(launch.disks), cards: [] };
    const machine = newVmHardware(empty, parametersOf({ kvm_flag: "disabled" }), this.hypervisor);
    await this.#vms.put(uuid, { machine, home, replicaEpoch });
    const environment = { name, files: this.#vms.files, fileOf: (disk: VmDisk) => diskPathOf(launch, disk) };
    const command = () => [QEMU, ...replicaQemuArguments(machine.disks, environment)] as const;
    const program = { command, user: this.imageOf(launch.system).user };
    // The run number is 0 because a QEMU that only serves a disk replica does not satisfy any start request.
    await this.#deps.runner.start({ ...launch, ...processLimitsOf(machine), run: 0, params: {}, program });
    await this.#waitForMonitor(uuid);
  }

  async run(launch: LaunchSpec, vmState: VmState): Promise<RunningStatus> {
    const { uuid, name, system: image, params, isMirrored, listenAddress = "" } = launch;
    const { machine } = vmState;
    const { user, ...boot } = this.imageOf(image);
    if (machine.firmware === "uefi" && !(await exists(UEFI_FIRMWARE)))
      throw new Error("UEFI needs firmware on this host; run `apt-get install ovmf`");
    await this.#vms.put(uuid, { ...vmState, ...(isMirrored && { isMirrored }) });
    const home = new QemuWorkDir(launch.home);
    for (const file of Object.values(this.#vms.files)) await home.remove(file);
    const network = await this.#hostNetworkOf(launch);
    const seed = await seedDisk(seedFiles(launch, network), join(this.#options.directory, uuid, "seed"));
    await home.write(this.#vms.files.seed, seed);
    for (const nic of machine.cards) await this.connect(launch, nic);
    const { root_path: root, kernel_args: extraArgs } = parametersOf(launch.hvparams);
    const append = ["console=ttyS0", boot.kernel?.args, root && `root=${root}`, extraArgs]
      .filter(Boolean)
      .join(" ");
    const guestPort = Number(params["guest_port"]);
    const forwards = Number.isInteger(guestPort) && guestPort > 0 && guestPort <= 65_535;
    const forwarded = forwards ? machine.cards.find(({ link }) => link === "") : undefined;
    const address = isIPv4(listenAddress) ? listenAddress : "0.0.0.0";
    const secretFiles = credentialsOf(launch);
    const command = (port: number, secretsDirectory: string): readonly [string, ...string[]] => [
      "bash",
      MACHINE_FILE,
      QEMU,
      ...qemuArguments(machine, {
        name,
        uuid,
        files: this.#vms.files,
        fileOf: (disk) => diskPathOf(launch, disk),
        form: launch.form,
        connectionOf: (nic) => this.connectionOf(nic, nic === forwarded ? [address, port, guestPort] : null),
        kernel: boot.kernel && { ...boot.kernel, append },
        credentials: Object.keys(secretFiles).map((one) => ({
          name: one,
          path: join(secretsDirectory, one),
        })),
        isMigrationTarget: vmState.migration !== undefined,
        isMirrored: isMirrored === true,
        exitsOnPanic: this.hypervisor.exitsOnPanic,
      }),
    ];
    const program = { command, user, isMachine: true } as const;
    // The guest's parameters are not passed to the QEMU process.
    const { port } = params;
    const own = { ...processLimitsOf(machine), params: port === undefined ? {} : { port } };
    const up = await this.#deps.runner.start({ ...launch, ...own, secretFiles, program });
    await this.#waitForMonitor(uuid);
    return runningStatusOf(up, vmState);
  }

  async connect(launch: DesiredInstance & Pick<InstancePaths, "home">, { uuid, link }: VmNic): Promise<void> {
    const nic = launch.resolvedNics.find((one) => one.uuid === uuid);
    if (link === "" || nic === undefined) return;
    const { taps, runner } = this.#deps;
    await taps.create(nic, await runner.ownerOf(launch, this.imageOf(launch.system).user));
  }

  connectionOf(nic: VmNic, forward: PortForward | null): NicConnection {
    return nic.link === "" ? { forward } : { tap: this.#deps.taps.nameOf(nic) };
  }

  async #hostNetworkOf({ resolvedNics: nics }: LaunchSpec): Promise<HostNetwork> {
    const mtus = new Map<string, number>();
    for (const nic of nics.filter(({ link }) => link !== ""))
      mtus.set(nic.uuid, (await this.#deps.taps.bridgeOf(nic)).mtu);
    return { nameServers: await hostNameServers(), mtus };
  }

  async #waitForMonitor(uuid: string): Promise<void> {
    const deadlineMs = performance.now() + START_TIMEOUT_MS;
    for (;;) {
      const error = await this.#vms.withMonitor(uuid, statusOf).then(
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
}

/** A guest gets each of its variables as a systemd credential, which QEMU reads from a secret file. */
function credentialsOf({ environment = {}, secretFiles }: LaunchSpec): Readonly<Record<string, string>> {
  const encoded = Object.entries(environment).map(
    ([name, text]) => [name, Buffer.from(text).toString("base64")] as const,
  );
  const all = { ...Object.fromEntries(encoded), ...secretFiles };
  const rule = whyUnfitForVm(Object.keys(all));
  if (rule !== null) throw new Error(rule);
  return all;
}

export function sizesOf(disks: Devices["disks"]): Devices["disks"] {
  return disks.map(({ uuid, size }) => ({ uuid, size }));
}
