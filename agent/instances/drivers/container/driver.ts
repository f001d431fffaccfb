import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- renames in the instance's directory, which no container sees
import { rename } from "node:fs/promises";
import { isIP, type Socket } from "node:net";
import { basename, dirname, join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import type {
  Driver,
  LaunchSpec,
  Limits,
  InstancePaths,
  Runner,
  DriverStatus,
  RunningStatus,
} from "#agent/instances/drivers/driver-interface.ts";
import { hostNameServers } from "#agent/instances/drivers/guest/host-name-servers.ts";
import type { ImageCache } from "#agent/instances/drivers/guest/image-cache.ts";
import { GuestStateFiles } from "#agent/instances/drivers/guest/state-files.ts";
import type { TapDevices } from "#agent/instances/drivers/guest/tap-devices.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { InstanceUsage, SystemSetting } from "#agent/ports/instances.ts";
import type { Container, ContainerNic } from "#agent/ports/privileged.ts";
import { fixedAddressOf, nameServersOf } from "#shared/instances/nics.ts";
import { ImageProcess } from "#shared/instances/oci-config.ts";
import { prepareFileSystem, waitForLoopRelease } from "./ext4-disks.ts";
import { unpackImage } from "./unpack-image.ts";

/** Maximum length of a container's hostname, per sethostname(2). */
const HOSTNAME_CHARS_MAX = 64;

const UNPACK_TIMEOUT_MS = 3_600_000;

/** State of a running container that must survive an agent restart. */
const ContainerState = Type.Object({
  disks: Type.Array(Type.String()),
  cards: Type.Array(Type.Object({ uuid: Type.String() })),
});

type Disk = InstancePaths["disks"][number];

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
    const [root] = disksOf(paths);
    // A diskless container's root file system gets its name only once it is complete.
    const disk = paths.disks.length === 0 ? `${root.path}.new` : root.path;
    if (disk !== root.path) await WorkloadPath.entry(disk).write("");
    const process = await unpackImage(await images.find(image, signal), disk, {
      scratch: images.scratchFor(root.uuid),
      signal,
      isUntrusted: image.stored !== undefined,
    });
    if (process !== null) await processFile(paths).write(JSON.stringify(process), 0o644);
    if (disk !== root.path) await rename(disk, root.path);
  }

  async start(launch: LaunchSpec): Promise<RunningStatus> {
    const { uuid, name, system, params, untilMs } = launch;
    const { runner, taps } = this.#deps;
    const { runtime } = this.#options;
    if (runtime instanceof Error) throw runtime;
    // An export or a move does not include a diskless container's root file system.
    if (launch.disks.length === 0 && (await WorkloadPath.entry(disksOf(launch)[0].path).stat()) === null)
      await this.install(launch, launch, AbortSignal.timeout(UNPACK_TIMEOUT_MS));
    const process = await readProcess(launch);
    // As with `docker run`, a command replaces the image's CMD and keeps its ENTRYPOINT.
    const [program, ...args] = [
      ...(process?.entrypoint ?? []),
      ...(launch.command ?? this.#systemOf(system).command ?? process?.command ?? []),
    ];
    if (program === undefined) throw new Error(`image ${system} needs a command`);
    const disks = disksOf(launch).map(({ path }) => path);
    for (const disk of disks) await prepareFileSystem(disk);
    await execSocket(disks).remove();
    const linked = launch.cards.filter(({ link }) => link !== "");
    const cards: ContainerNic[] = [];
    for (const nic of linked) {
      const { address = null, gateway = null } = fixedAddressOf(nic, linked) ?? {};
      cards.push({ name: taps.nameOf(nic), ...(await taps.bridgeOf(nic)), mac: nic.mac, address, gateway });
      await taps.remove(nic);
    }
    await this.#stateFiles.put(uuid, { disks, cards: linked.map((nic) => ({ uuid: nic.uuid })) });
    const nameServers = nameServersOf(params).filter((address) => isIP(address) !== 0);
    const container: Container = {
      runtime,
      hostname: name.slice(0, HOSTNAME_CHARS_MAX),
      disks,
      cards,
      nameServers: nameServers.length === 0 && cards.length > 0 ? await hostNameServers() : nameServers,
      untilS: untilMs === null ? null : Math.floor(untilMs / 1000),
      ...(process && { process }),
    };
    const command = () => [program, ...args] as const;
    return runner.start({ ...launch, disks: disksOf(launch), program: { command, user: null, container } });
  }

  /** Connects to the process that runs further commands in a container; see agent/privileged/exec.pl. */
  async connectForExec(uuid: string): Promise<Socket> {
    const socket = execSocket((await this.#stateFiles.require(uuid)).disks).connectSync();
    await once(socket, "connect");
    return socket;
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
    if (image === null) throw new Error(`this host does not offer image ${name}`);
    return { command, image };
  }
}

/** A diskless container's root file system is a file beside its home directory. Each host unpacks its own. */
function disksOf({ home, disks }: InstancePaths): readonly [Disk, ...Disk[]] {
  const uuid = basename(dirname(home));
  const [root = { uuid, path: join(dirname(home), `root-${uuid}`), size: 0 }, ...others] = disks;
  return [root, ...others];
}

function execSocket([root = ""]: readonly string[]): WorkloadPath {
  return new WorkloadPath(dirname(root)).below("exec.sock");
}

/** The image's settings are kept in the home directory, which moves with the disks and which the container never sees. */
function processFile({ home }: InstancePaths): WorkloadPath {
  return WorkloadPath.entry(home).below("image-process.json");
}

async function readProcess(paths: InstancePaths): Promise<ImageProcess | null> {
  const file = processFile(paths);
  return (await file.stat()) && Value.Parse(ImageProcess, JSON.parse(await file.readText()));
}
