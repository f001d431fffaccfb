import { isIP } from "node:net";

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
import type { ImageCache } from "#agent/instances/drivers/guest/image-cache.ts";
import { GuestStateFiles } from "#agent/instances/drivers/guest/state-files.ts";
import type { TapDevices } from "#agent/instances/drivers/guest/tap-devices.ts";
import type { InstanceUsage, SystemSetting } from "#agent/ports/instances.ts";
import type { Container, ContainerNic } from "#agent/ports/privileged.ts";
import { fixedAddressOf, nameServersOf } from "#shared/instances/nics.ts";
import { prepareFileSystem, unpackImage, waitForLoopRelease } from "./ext4-disks.ts";

/** Maximum length of a container's hostname, per sethostname(2). */
const HOSTNAME_CHARS_MAX = 64;

/** State of a running container that must survive an agent restart. */
const ContainerState = Type.Object({
  disks: Type.Array(Type.String()),
  cards: Type.Array(Type.Object({ uuid: Type.String() })),
});

interface Deps {
  /** Adopts the container runtime after an agent restart, applies limits, and kills it on lease expiry. */
  readonly runner: Runner;
  readonly images: Pick<ImageCache, "find" | "scratchFor">;
  readonly taps: TapDevices;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly directory: string;
  readonly systems: readonly SystemSetting[];
  /** The container runtime, or the error that explains why this host cannot run containers. */
  readonly runtime: Container["runtime"] | Error;
}

/** Runs containers with runc or crun. */
export class ContainerDriver implements Driver {
  readonly kind = "container";
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #stateFiles: GuestStateFiles<typeof ContainerState>;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#stateFiles = new GuestStateFiles(options.directory, "container.json", ContainerState);
  }

  async list(): Promise<readonly string[]> {
    return (await this.#listStates()).map(([uuid]) => uuid);
  }

  inspect(uuid: string): Promise<DriverStatus> {
    return this.#deps.runner.inspect(uuid);
  }

  async install(
    { system }: Pick<LaunchSpec, "system">,
    paths: InstancePaths,
    signal: AbortSignal,
  ): Promise<void> {
    const { images } = this.#deps;
    const { image } = this.#systemOf(system);
    const [first] = paths.disks;
    if (first === undefined) throw new Error(`image ${system} needs a disk`);
    const scratch = images.scratchFor(first.uuid);
    await unpackImage(await images.find(image, signal), first.path, {
      scratch,
      signal,
      isUntrusted: image.stored !== undefined,
    });
  }

  async start(launch: LaunchSpec): Promise<RunningStatus> {
    const { uuid, name, system, params, untilMs } = launch;
    const { runner, taps } = this.#deps;
    const { runtime } = this.#options;
    if (runtime instanceof Error) throw runtime;
    const { command } = this.#systemOf(system);
    const disks = launch.disks.map(({ path }) => path);
    if (disks.length === 0) throw new Error(`image ${system} needs a disk`);
    for (const disk of disks) await prepareFileSystem(disk);
    const linked = launch.cards.filter(({ link }) => link !== "");
    const cards: ContainerNic[] = [];
    for (const nic of linked) {
      const { address = null, gateway = null } = fixedAddressOf(nic, linked) ?? {};
      cards.push({ name: taps.nameOf(nic), ...(await taps.bridgeOf(nic)), mac: nic.mac, address, gateway });
      await taps.remove(nic);
    }
    await this.#stateFiles.put(uuid, { disks, cards: linked.map((nic) => ({ uuid: nic.uuid })) });
    const container: Container = {
      runtime,
      hostname: name.slice(0, HOSTNAME_CHARS_MAX),
      disks,
      cards,
      nameServers: nameServersOf(params).filter((address) => isIP(address) !== 0),
      untilS: untilMs === null ? null : Math.floor(untilMs / 1000),
    };
    return runner.start({ ...launch, program: { command: () => command, user: null, container } });
  }

  async requestStop(uuid: string): Promise<void> {
    if ((await this.#stateFiles.get(uuid)) !== null) await this.#deps.runner.requestStop(uuid);
  }

  async kill(uuid: string): Promise<void> {
    await this.#deps.runner.kill(uuid);
    const state = await this.#stateFiles.get(uuid);
    if (state !== null) await waitForLoopRelease(state.disks);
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
    for (const [uuid, { cards }] of await this.#listStates())
      if (cards.length > 0 && (await this.inspect(uuid)).state === "up")
        usages.push({ uuid, ...(await this.#deps.taps.trafficOf(cards)) });
    return usages;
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
    // Containers keep running when the agent stops.
  }

  async #listStates(): Promise<readonly (readonly [uuid: string, state: Static<typeof ContainerState>])[]> {
    return this.#stateFiles.getMany(await this.#deps.runner.list());
  }

  #systemOf(name: string) {
    const found = this.#options.systems.find((one) => one.name === name && one.kind === this.kind);
    const { command = null, boot: { image = null } = {} } = found ?? {};
    if (command === null || image === null) throw new Error(`this host does not offer image ${name}`);
    return { command, image };
  }
}
