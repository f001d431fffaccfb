import { once } from "node:events";
import { isIP, type Socket } from "node:net";
import { dirname } from "node:path";

import { Type, type Static } from "typebox";

import type {
  Driver,
  LaunchSpec,
  Limits,
  InstancePaths,
  Runner,
  DriverStatus,
  RunningStatus,
} from "#agent/instances/drivers/driver-interface.ts";
import { CONTAINER_INIT_PATH, EXEC_SOCKET, isOnDevice } from "#agent/instances/drivers/driver-interface.ts";
import { hostNameServers } from "#agent/instances/drivers/guest/host-name-servers.ts";
import { GuestStateFiles } from "#agent/instances/drivers/guest/state-files.ts";
import type { TapDevices } from "#agent/instances/drivers/guest/tap-devices.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { InstanceUsage, ImageSetting } from "#agent/ports/instances.ts";
import type { Container, ContainerNic } from "#agent/ports/privileged.ts";
import { fixedAddressOf, nameServersOf } from "#shared/instances/nics.ts";
import { prepareFileSystem, waitForLoopRelease } from "./ext4-disks.ts";
import { RootFileSystems } from "./root-file-systems.ts";
import type { UnpackedImages } from "./unpacked-images.ts";
import { containerCommandOf, imageCheckOf, type ImageProcess } from "#shared/instances/oci-config.ts";
import type { HealthMap } from "#shared/model/health.ts";
import type { PauseOptions, WritePause } from "#agent/instances/drivers/write-pause.ts";

/** Maximum length of a container's hostname, per sethostname(2). */
const HOSTNAME_CHARS_MAX = 64;

const UNPACK_TIMEOUT_MS = 3_600_000;

/** Does nothing until it is stopped, and needs no program of the image. */
const PAUSE = [CONTAINER_INIT_PATH, "-P"];

/** State of a running container that must survive an agent restart. */
const ContainerState = Type.Object({
  disks: Type.Array(Type.String()),
  cards: Type.Array(Type.Object({ uuid: Type.String() })),
  /** What precedes a user's command, in a container that waits for one. */
  entrypoint: Type.Optional(Type.Array(Type.String())),
});

interface Deps {
  /** Adopts the container runtime after an agent restart, applies limits, and kills it on lease expiry. */
  readonly runner: Runner;
  readonly images: UnpackedImages;
  readonly taps: TapDevices;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly directory: string;
  readonly imageSettings: readonly ImageSetting[];
  /** The container runtime, or the error that explains why this host cannot run containers. */
  readonly runtime: Container["runtime"] | Error;
}

/** Runs containers with runc or crun. */
export class ContainerDriver implements Driver {
  readonly kind = "container";
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #roots: RootFileSystems;
  readonly #stateFiles: GuestStateFiles<typeof ContainerState>;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#roots = new RootFileSystems(deps.images, options.directory);
    this.#stateFiles = new GuestStateFiles(options.directory, "container.json", ContainerState);
  }

  async list(): Promise<readonly string[]> {
    return (await this.#listStates()).map(([uuid]) => uuid);
  }

  inspect(uuid: string): Promise<DriverStatus> {
    return this.#deps.runner.inspect(uuid);
  }

  async install(
    { system: image }: Pick<LaunchSpec, "system">,
    paths: InstancePaths,
    signal: AbortSignal,
  ): Promise<void> {
    await this.#roots.install(this.#imageOf(image).image, paths, signal);
  }

  async prepareImage(image: string, signal: AbortSignal): Promise<void> {
    await this.#deps.images.provide(this.#imageOf(image).image, signal);
  }

  async imageCheckOf(image: string, signal: AbortSignal): Promise<HealthMap> {
    return imageCheckOf(await this.#deps.images.configOf(this.#imageOf(image).image, signal));
  }

  /** Removes the unpacked images that no container has used for a while. */
  pruneImages(nowMs: number): Promise<void> {
    return this.#roots.pruneImages(nowMs);
  }

  async start(launch: LaunchSpec): Promise<RunningStatus> {
    const { uuid, name, system: image, params, untilMs } = launch;
    const { runner, taps } = this.#deps;
    const { runtime } = this.#options;
    if (runtime instanceof Error) throw runtime;
    if ((await this.#roots.find(launch)) === null)
      await this.install(launch, launch, AbortSignal.timeout(UNPACK_TIMEOUT_MS));
    const root = await this.#roots.find(launch);
    if (root === null) throw new Error("the container's root file system is missing");
    const { imageDirectory } = root;
    const process = launch.user ? await this.#processAs(launch.user, image) : root.process;
    const usual = launch.command ?? this.#imageOf(image).command ?? process?.command ?? [];
    const own = { entrypoint: process?.entrypoint ?? [], command: [...usual] };
    const [executable, ...args] = launch.awaitsCommand ? PAUSE : containerCommandOf(own, launch);
    if (executable === undefined) throw new Error(`image ${image} needs a command`);
    const all = [root.disk, ...launch.disks.filter((disk) => disk !== root.disk)];
    const { volumeMounts: mounts = [] } = launch;
    const files = all.filter((disk) => !isOnDevice(disk, launch));
    const disks = files.map(({ path }) => path);
    for (const disk of disks) await prepareFileSystem(disk);
    await execSocket(disks).remove();
    const linked = launch.resolvedNics.filter(({ link }) => link !== "");
    const nics: ContainerNic[] = [];
    for (const nic of linked) {
      const { address = null, gateway = null } = fixedAddressOf(nic, linked) ?? {};
      nics.push({ name: taps.nameOf(nic), ...(await taps.bridgeOf(nic)), mac: nic.mac, address, gateway });
      await taps.remove(nic);
    }
    await this.#stateFiles.put(uuid, {
      disks,
      cards: linked.map((nic) => ({ uuid: nic.uuid })),
      ...(launch.awaitsCommand && { entrypoint: [...containerCommandOf(own, { ...launch, command: [] })] }),
    });
    const nameServers = nameServersOf(params).filter((address) => isIP(address) !== 0);
    const container: Container = {
      runtime,
      hostname: name.slice(0, HOSTNAME_CHARS_MAX),
      disks,
      cards: nics,
      nameServers: nameServers.length === 0 && nics.length > 0 ? await hostNameServers() : nameServers,
      untilS: untilMs === null ? null : Math.floor(untilMs / 1000),
      volumes: files.flatMap(({ mount }) => mount ?? []),
      ...(mounts.length > 0 && { mounts }),
      ...(launch.mountedFiles && { files: launch.mountedFiles }),
      ...(process && { process }),
      ...(imageDirectory !== undefined && { root: "overlay" }),
    };
    const command = () => [executable, ...args] as const;
    const program = { command, user: null, container };
    return runner.start({
      ...launch,
      disks: all,
      program,
      ...(imageDirectory !== undefined && { imageDirectory }),
    });
  }

  /** container.sh opens the socket for further commands only once it has prepared the volumes. */
  async hasFilledVolumes(uuid: string): Promise<boolean> {
    return (await execSocket((await this.#stateFiles.require(uuid)).disks).stat()) !== null;
  }

  /** Connects to the process that runs further commands in a container; see agent/privileged/exec.pl. */
  async connectForExec(uuid: string): Promise<Socket> {
    const socket = execSocket((await this.#stateFiles.require(uuid)).disks).connectSync();
    await once(socket, "connect");
    return socket;
  }

  async entrypointOf(uuid: string): Promise<readonly string[]> {
    return (await this.#stateFiles.require(uuid)).entrypoint ?? [];
  }

  /** Freezes the file systems of a running container. */
  async pauseWrites(uuid: string, limits: Pick<PauseOptions, "seconds" | "signal">): Promise<WritePause> {
    const { disks } = await this.#stateFiles.require(uuid);
    return this.#deps.runner.pauseWrites(uuid, { ...limits, disks: disks.length });
  }

  async requestStop(uuid: string): Promise<void> {
    if ((await this.#stateFiles.get(uuid)) !== null) await this.#deps.runner.requestStop(uuid);
  }

  async kill(uuid: string): Promise<void> {
    await this.#deps.runner.kill(uuid);
    const state = await this.#stateFiles.get(uuid);
    if (state === null) return;
    await waitForLoopRelease(state.disks);
    // The directory may have been removed along with the disks.
    await execSocket(state.disks)
      .remove()
      .catch(() => {});
  }

  killAndKeepStopped(uuid: string, why: string): Promise<void> {
    return this.#deps.runner.killAndKeepStopped(uuid, why);
  }

  diskUsageBytes(uuid: string, directory: string): Promise<number> {
    return this.#deps.runner.diskUsageBytes(uuid, directory);
  }

  setLimits(uuid: string, limits: Limits): Promise<boolean> {
    return this.#deps.runner.setLimits(uuid, limits);
  }

  /** Returns containers' network usage only. The runner reports memory and CPU usage, as for all its programs. */
  async usage(): Promise<readonly InstanceUsage[]> {
    const usages = [];
    for (const [uuid, { cards: nics }] of await this.#listStates())
      if (nics.length > 0 && (await this.inspect(uuid)).state === "up")
        usages.push({ uuid, ...(await this.#deps.taps.trafficOf(nics)) });
    return usages;
  }

  async clearState(uuid: string): Promise<void> {
    await this.#deps.runner.clearState(uuid);
    await this.#stateFiles.remove(uuid);
  }

  async remove(uuid: string): Promise<void> {
    await this.#stateFiles.remove(uuid);
    await this.#roots.remove(uuid);
    await this.#deps.runner.remove(uuid);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Containers keep running when the agent stops.
  }

  async #listStates(): Promise<readonly (readonly [uuid: string, state: Static<typeof ContainerState>])[]> {
    return this.#stateFiles.getMany(await this.#deps.runner.list());
  }

  #processAs(user: string, image: string): Promise<ImageProcess> {
    const signal = AbortSignal.timeout(UNPACK_TIMEOUT_MS);
    return this.#deps.images.processAs(user, this.#imageOf(image).image, signal);
  }

  #imageOf(name: string) {
    const found = this.#options.imageSettings.find((one) => one.name === name && one.kind === this.kind);
    const { command = null, boot: { image = null } = {} } = found ?? {};
    if (image === null) throw new Error(`this host does not offer image ${name}`);
    return { command, image };
  }
}

function execSocket([root = ""]: readonly string[]): WorkloadPath {
  return new WorkloadPath(dirname(root)).below(EXEC_SOCKET);
}
