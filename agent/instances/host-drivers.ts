import { createHash } from "node:crypto";
import { join } from "node:path";
import type { Duplex } from "node:stream";

import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Image, ImageSetting } from "#agent/ports/instances.ts";
import type { Log } from "#agent/ports/log.ts";
import type { InstanceNetwork } from "#agent/ports/network.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import { findRuntimes } from "#agent/host/programs/container-runtimes.ts";
import { findQemu, readCpuFlags, whyEmulated } from "#agent/host/programs/qemu-detection.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { timedCalls } from "#agent/host/supervision/measure-method-durations.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { IMAGES_OPT_IN_FILE } from "#shared/model/images.ts";
import type { Hypervisor } from "#shared/instances/qemu-config.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { INSTANCE_KINDS, InstanceKind, type HostInstances } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { ContainerDriver } from "./drivers/container/driver.ts";
import { findWorkingRuntime } from "./drivers/container/runtime-probe.ts";
import { ToolShells } from "./drivers/container/tool-shells.ts";
import { UnpackedImages } from "./drivers/container/unpacked-images.ts";
import { expandOsVariants, type OsVariant } from "./definitions/os-variants.ts";
import { IsolatedDriver } from "./drivers/systemd-unit-driver.ts";
import { ControlGroups } from "./drivers/control-groups.ts";
import type {
  CheckConnection,
  DesiredInstance,
  Driver,
  Drivers,
  Runner,
} from "./drivers/driver-interface.ts";
import { FakeDriver } from "./drivers/fake-driver.ts";
import { InstancePortAllocator } from "./drivers/port-allocator.ts";
import { ProcessDriver } from "./drivers/process-driver.ts";
import { ImageCache } from "./drivers/guest/image-cache.ts";
import { TapDevices } from "./drivers/guest/tap-devices.ts";
import { exposureOf } from "./exposure-warning.ts";
import { FENCE_FILE } from "./leases.ts";
import { QemuDriver } from "./drivers/qemu/driver.ts";
import { hasRootAllowedImages } from "./images/image-opt-in.ts";
import type { RegistryImages } from "./images/registry-images.ts";
import type { Container } from "#agent/ports/privileged.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { cpuModelsFor, EMULATED_CPU_MODELS } from "#shared/model/cpu-models.ts";
import type { HealthMap } from "#shared/model/health.ts";
import { volumeRootOf, type VolumeRoot } from "./volumes/volume-root.ts";

const KILL_TIMEOUT_MS = 10_000;
const PRUNE_EVERY_MS = 600_000;

type HostHypervisor = Hypervisor & Required<Pick<HostInstances, "cpu">>;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly timings?: Timings;
  readonly onEnd: (uuid: string) => void;
  readonly images?: Pick<RegistryImages, "imageSettings" | "fetch">;
  readonly network?: Pick<InstanceNetwork, "permit">;
}

interface Options {
  readonly self: string;
  readonly dataDir: string;
  readonly imageSettings: readonly ImageSetting[];
  /** Directory for the home directories and disks that are local to this host. */
  readonly local: string;
  /** Per-instance quota for files other than disks; see `IsolatedDriver`. */
  readonly homeMb: number;
  readonly trialAddress?: string | undefined;
}

export interface HostDrivers extends Pick<HostInstances, "systems" | "limits">, AsyncDisposable {
  readonly drivers: Drivers & {
    readonly vm: QemuDriver;
    readonly container: ContainerDriver;
    readonly process: Runner;
  };
  /** Options for installing from Ganeti OS definitions; see `OsInstaller`. */
  readonly definitions: { readonly variants: ReadonlyMap<string, OsVariant>; readonly isService: boolean };
  /** The kinds of images from the registry that this host runs. Undefined without root's opt-in or a trial. */
  readonly registryImages: HostInstances["registryImages"];
  readonly cpu: HostInstances["cpu"];
  /** What this host's volumes need of it. `tag` separates several agents on one machine. */
  readonly forVolumes: {
    readonly ports: InstancePortAllocator;
    readonly root: VolumeRoot;
    readonly shells: ToolShells;
    readonly tag: string;
  };
  readonly runsContainers: boolean;
  readonly exposureOf: (instance: Instance, desired: DesiredInstance) => Promise<string | null>;
  /** Starts the fence of systemd units, unless it runs or this host has none. */
  readonly startUnitFence: () => Promise<void>;
  /** Rereads root's opt-in, and probes again for what was unavailable. Calls must not overlap. */
  probe(): Promise<void>;
  /** Whether this host is meant to run containers, but its test container has failed. That may be temporary. */
  readonly hasFailedProbe: boolean;
  /** Connects to a container to run a command. That is code of an API user's choice, so it needs root's opt-in. */
  connectForExec(uuid: string): Promise<Duplex>;
  /** Connects to an instance to run a health check's command. Returns null if nothing listens there. */
  connectForCheck(
    instance: Instance,
    command: readonly string[],
    origin: { readonly isImagesOwn: boolean },
  ): Promise<CheckConnection | null>;
  /** Returns what precedes a command in a started instance: a container's entrypoint. */
  entrypointOf(instance: Instance): Promise<readonly string[]>;
  imageCheckOf(instance: Instance, signal: AbortSignal): Promise<HealthMap>;
}

/** Creates the drivers and probes which configured images this host can run. Touches no instance. */
export async function openDrivers(deps: Deps, options: Options): Promise<HostDrivers> {
  const { clock, log, timings, onEnd } = deps;
  const { self, dataDir } = options;
  const directory = join(dataDir, "instances");
  const isUsed = options.imageSettings.length > 0;
  const privileged = await findPrivileged();
  const isService = privileged !== null;
  const isTrial = options.trialAddress !== undefined && !isService;
  const { images: imageSettings, variants } = await expandOsVariants(options.imageSettings, {
    isService,
    log,
  });
  // systemd units have their own limits, and cgroups below the agent's service would block its restart.
  const groups = isUsed && privileged === null ? await ControlGroups.open() : null;
  const ports = new InstancePortAllocator();
  let registryImages: HostInstances["registryImages"];
  let hypervisor: HostHypervisor | string = "this host offers no virtual machines";
  let runtime: Container["runtime"] | Error = new Error("this host offers no containers");
  const tag = createHash("sha256").update(self).digest("hex").slice(0, 8);
  // The drivers read these at each use, because root may opt in and images may be added while the agent runs.
  const driverOptions = {
    ...options,
    trialAddress: isTrial ? options.trialAddress : undefined,
    directory,
    groups,
    ports,
    tag,
    get imageSettings() {
      return [...imageSettings, ...((registryImages && deps.images?.imageSettings) ?? [])];
    },
    get hypervisor() {
      return hypervisor;
    },
    get runtime() {
      return runtime;
    },
  };
  const runnerOf = (own: typeof driverOptions, notify: Deps["onEnd"]): Runner => {
    const end = async (uuid: string): Promise<void> => {
      await runTool(["bash", FENCE_FILE, own.directory, uuid], { timeout: KILL_TIMEOUT_MS }).catch(() => {
        throw new Error("the instance's processes could not be killed");
      });
    };
    const unisolated = new ProcessDriver({ clock, log, uptimeMs, end, onEnd: notify }, own);
    if (privileged === null) return unisolated;
    return new IsolatedDriver({ clock, log, privileged, unisolated, ports, onEnd: notify }, own);
  };
  const runner = runnerOf(driverOptions, onEnd);
  // Tool containers keep their state elsewhere, or they would be taken for orphaned instances.
  const unpackedDirectory = join(dataDir, "container-images");
  const toolOptions = { directory: join(unpackedDirectory, "tools"), local: unpackedDirectory, homeMb: 0 };
  const tools = runnerOf({ ...driverOptions, ...toolOptions }, () => undefined);

  const cache = new ImageCache(deps, { directory: join(dataDir, "images") });
  await cache.retainOnly(imageSettings.flatMap(({ boot }) => boot?.image ?? []));
  const images = {
    find: (image: Image, signal: AbortSignal) =>
      (image.stored && deps.images?.fetch(image.stored, signal)) ?? cache.find(image, signal),
    scratchFor: (disk: string) => cache.scratchFor(disk),
  };
  const taps = new TapDevices({ privileged }, { host: self });
  const machines = new QemuDriver({ runner, images, taps, ports, network: deps.network }, driverOptions);
  const toolPlace = {
    directory: unpackedDirectory,
    get runtime() {
      return runtime;
    },
  };
  const unpacked = new UnpackedImages({ runner: tools, images }, toolPlace);
  const containers = new ContainerDriver({ runner, images: unpacked, taps }, driverOptions);
  const pruning = new Loop(deps, () => containers.pruneImages(clock.now()), {
    everyMs: PRUNE_EVERY_MS,
    onError: (err) => log.warn({ err }, "unused images were not removed"),
  }).start();

  const probe = {
    directory: join(unpackedDirectory, `probe-${tag}`),
    memo: join(dataDir, "container-runtime"),
  };
  let hasFailedProbe = false;
  let attempt: "first" | "later" = "first";
  const findRuntime = async (level: "info" | "warn") => {
    try {
      const installed = await findRuntimes(isService);
      return await findWorkingRuntime(tools, installed, probe, attempt).catch((error: unknown) => {
        [hasFailedProbe, attempt] = [true, "later"];
        throw error;
      });
    } catch (error) {
      log[level]({ reason: errorMessage(error) }, "containers are unavailable on this host");
      return error as Error;
    }
  };
  if (imageSettings.some(({ kind }) => INSTANCE_KINDS[kind].isVm))
    hypervisor = await findHypervisor(isService, log, "warn");
  const hasContainers = imageSettings.some(({ kind }) => kind === "container");
  const offerOf = (kind: InstanceKind): { readonly kind: InstanceKind; readonly emulated?: true } | null => {
    if (kind === "container" && runtime instanceof Error) return null;
    if (!INSTANCE_KINDS[kind].isVm) return { kind };
    if (typeof hypervisor === "string") return null;
    return { kind, ...(hypervisor.whyEmulated !== null && { emulated: true }) };
  };

  const timed = <D extends Driver>(one: D): D =>
    timedCalls(one, clock, ({ call, ...timing }) => timings?.recordDriverCall(one.kind, call, timing));
  const opened: HostDrivers = {
    // VM and container drivers come first in iteration order, because their runner has only part of their state.
    drivers: {
      vm: timed(machines),
      container: timed(containers),
      process: timed(runner),
      fake: timed(new FakeDriver()),
    },
    definitions: { variants, isService },
    forVolumes: { ports, root: volumeRootOf(privileged), shells: new ToolShells(tools, toolPlace), tag },
    get runsContainers() {
      return !(runtime instanceof Error);
    },
    get systems() {
      return imageSettings.flatMap(({ name, kind }) => {
        const offer = offerOf(kind);
        if (offer === null || variants.get(name)?.isRunnable === false) return [];
        return { name, ...offer, ...(variants.has(name) && { verifies: true as const }) };
      });
    },
    get hasFailedProbe() {
      return hasFailedProbe;
    },
    limits: groups === null && privileged === null ? "rlimit" : "cgroup",
    get registryImages() {
      return registryImages;
    },
    get cpu() {
      return typeof hypervisor === "string" ? undefined : hypervisor.cpu;
    },
    exposureOf: (instance, desired) => exposureOf(instance, desired, driverOptions.imageSettings),
    async startUnitFence() {
      await privileged?.({ do: "fence", unit: "fence-instances", folder: directory });
    },
    async probe() {
      hasFailedProbe = false;
      if (hasContainers && runtime instanceof Error) runtime = await findRuntime("warn");
      if (!(isService ? hasRootAllowedImages() : isTrial)) {
        registryImages = undefined;
        return;
      }
      await makeDirectory(options.local, 0o711);
      if (isTrial) {
        registryImages = [{ kind: "process" }];
        log.warn({}, "a trial host runs only program images, as the agent's user and not isolated");
        return;
      }
      if (typeof hypervisor === "string") hypervisor = await findHypervisor(isService, log, "info");
      if (!hasContainers && runtime instanceof Error) runtime = await findRuntime("info");
      registryImages = InstanceKind.enum.flatMap((kind) => offerOf(kind) ?? []);
    },
    async connectForExec(uuid) {
      if (!isService || hasRootAllowedImages()) return containers.connectForExec(uuid);
      const reason = `its host runs only the commands in its settings; as root, create ${IMAGES_OPT_IN_FILE}`;
      throw new AppError("change_refused", { what: "run a command in the container", reason });
    },
    async connectForCheck({ uuid, kind, system: image }, command, { isImagesOwn }) {
      if (!isImagesOwn && (registryImages === undefined || imageSettings.some(({ name }) => name === image)))
        throw new Error(`this host takes no other command for the image ${image}`);
      const connection =
        kind === "container"
          ? containers.connectForExec(uuid).then((socket) => ({ socket, command }))
          : runner.connectForCheck(uuid, command);
      return connection.catch(() => null);
    },
    entrypointOf: async ({ uuid, kind }) => (kind === "container" ? containers.entrypointOf(uuid) : []),
    imageCheckOf: ({ system: image }, signal) => containers.imageCheckOf(image, signal),
    async [Symbol.asyncDispose]() {
      pruning[Symbol.dispose]();
      cache[Symbol.dispose]();
      await unpacked[Symbol.asyncDispose]();
      for (const one of [tools, runner]) await one[Symbol.asyncDispose]();
    },
  };
  await opened.probe();
  return opened;
}

/** Returns the hypervisor, or the reason why none is available, which is logged at `level`. */
async function findHypervisor(
  isIsolated: boolean,
  log: Log,
  level: "info" | "warn",
): Promise<HostHypervisor | string> {
  try {
    const found = { ...(await findQemu()), whyEmulated: await whyEmulated(isIsolated) };
    if (found.whyEmulated === null) return { ...found, cpu: { models: cpuModelsFor(await readCpuFlags()) } };
    log[level]({ reason: found.whyEmulated }, "VMs on this host are emulated and will be slow");
    return { ...found, cpu: { models: EMULATED_CPU_MODELS, emulated: true } };
  } catch (error) {
    const message = errorMessage(error);
    log[level]({ reason: message }, "VMs are unavailable on this host");
    return message;
  }
}
