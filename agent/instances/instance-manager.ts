import { randomUUID } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- uses no instance's directory
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { Type, type Static } from "typebox";

import { Loop } from "#agent/lib/clock/loop.ts";
import { Debouncer } from "#agent/lib/clock/debounce.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import type { ScanTarget } from "#agent/host/supervision/replaced-files.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";
import { instanceKey } from "#shared/model/replaced-files.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type {
  ConsoleKind,
  Consoles,
  InsideChecks,
  LocalInstances,
  ImageSetting,
  Usages,
} from "#agent/ports/instances.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { InstanceNetwork } from "#agent/ports/network.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { userOf } from "#agent/host/supervision/run-as-user.ts";
import { MIGRATE_TASK } from "#shared/instances/move-plans.ts";
import { VERIFY_OS_TASK } from "#shared/instances/os-definitions.ts";
import {
  PREPARE_TRANSFER_TASK,
  RECEIVE_INSTANCE_TASK,
  SEND_INSTANCE_TASK,
} from "#shared/instances/cross-cluster-moves.ts";
import { CATCH_UP_TASK, SETTLE_TASK } from "#shared/instances/job-steps.ts";
import { EXPORT_TASK, IMPORT_TASK, RECREATE_DISKS_TASK } from "#shared/instances/operation-plans.ts";
import {
  INSTANCES_PER_HOST_MAX,
  INSTANCES_WITH_OUTPUT_MAX,
  type HostInstances,
  type InstanceExport,
  type InstanceReport,
} from "#shared/model/instance-reports.ts";
import { hasFinished } from "#shared/scaling-groups/node-observations.ts";
import { needsFence } from "#shared/registry/queries/fencing.ts";
import { restartsAlways } from "#shared/registry/queries/group-behavior.ts";
import { MeshConsoles } from "./console-relay.ts";
import { OsInstaller } from "./definitions/os-installer.ts";
import { openVolumes, type LvmVolumes } from "./storage/disks/lvm-volumes.ts";
import { DiskSpaceMonitor, onePathPerDevice } from "#agent/instances/storage/disk-space-monitor.ts";
import { openDrivers, type HostDrivers } from "./host-drivers.ts";
import { Exports } from "#agent/instances/transfer/export-store.ts";
import { InstanceReconciler } from "./instance-reconciler.ts";
import type { StepDeps } from "./reconcile-steps.ts";
import { trimOutputTail } from "./reconcile-outcome.ts";
import { InstanceLeases } from "./leases.ts";
import { MeshUsage } from "./resource-usage-rpc.ts";
import { Migrations } from "./live-migration.ts";
import { parseOrBadRequest, isPlainUuid, PlainUuid, requireInstance } from "./path-component-validation.ts";
import { attachCommand } from "./command-sessions.ts";
import { isVolumeTransfer, type AttachedCommand } from "#agent/ports/instances.ts";
import { outputConsole } from "./output-console.ts";
import { RemoteReceiver } from "./transfer/cross-cluster-receiver.ts";
import { MeshRetainedFiles } from "./transfer/retained-files.ts";
import { entriesBeingRestored } from "#shared/instances/retained-file-plans.ts";
import { RemoteSender } from "./transfer/cross-cluster-sender.ts";
import { ReplicationPrimary } from "./replication/primary.ts";
import { ReplicationSecondary } from "./replication/secondary.ts";
import { holdToReplace, untilCaughtUp } from "./disk-replica-tasks.ts";
import { StartSlots } from "./concurrent-start-limiter.ts";
import { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { DiskTransfers } from "#agent/instances/transfer/disk-transfers.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { LeftoverCleaner } from "./leftover-cleaner.ts";
import { usageOnHost, type NamedUsage } from "./usage-sampling.ts";
import type { EnvironmentResolver } from "./environment-resolver.ts";
import { HaproxyInstallation } from "./balancers/haproxy-installation.ts";
import {
  ANY_HOSTS,
  BALANCERS_OFF,
  balancerOfferOf,
  listenAddressOf,
  type BalancerOffer,
} from "#shared/scaling-groups/balancer-hosts.ts";
import type { BalancerReport } from "#shared/model/balancer-report.ts";
import { watchOptIns } from "./images/image-opt-in.ts";
import type { RegistryImages } from "./images/registry-images.ts";
import { provisioningOf, type Provisioning } from "./provisioning.ts";
import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";
import { InstanceBackups } from "./backups/instance-backups.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { hasNetworkTools, NETWORK_TOOLS } from "#agent/host/programs/network-tools.ts";
import { ImageTaskParams, PREPARE_IMAGE_TASK } from "#shared/instances/image-preparation.ts";
import { NextImages } from "./images/next-images.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { fitInstanceReports } from "#shared/model/fit-instance-reports.ts";
import { INSTANCE_SCAN_MS } from "#shared/lib/limits.ts";
import { watchProgram } from "#agent/host/programs/find-program.ts";
import { insideChecksOf } from "./inside-checks.ts";
import { describeHold, holdOf } from "#shared/registry/queries/held-workloads.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import { SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";
import type { LeftoverPaths } from "#agent/ports/leftovers.ts";
import type { ValueCipher } from "#shared/model/workload-values.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Withdrawals } from "./balancers/withdrawals.ts";
import { vmReplicas } from "./replication/vm-replicas.ts";
import { HostVolumes, type VolumeUsers } from "./volumes/host-volumes.ts";

const InstanceTaskParams = Type.Object({ uuid: PlainUuid });
const RecreateDisksParams = Type.Object({
  ...InstanceTaskParams.properties,
  /** The disks to recreate, or null for all lost disks. */
  disks: Type.Union([Type.Array(PlainUuid), Type.Null()]),
});
const PROBE_RETRY_MS = 5000;
const PROBE_RETRY_MS_MAX = 600_000;
/** Interval between usage measurements and export scans. `IDLE_MEASURE_MS` applies on a host without instances. */
const MEASURE_EVERY_MS = 10_000;
const IDLE_MEASURE_MS = 60_000;
/** Smallest relative change in disk capacity that is reported. */
const CAPACITY_CHANGE_MIN = 0.01;
/** Changes to this host's instances within this interval are reported together. */
const NOTIFY_INTERVAL_MS = 100;
/** Delay before the first instance change after a quiet period is reported, so that related ones are included. */
const NOTIFY_DELAY_MS = 20;

interface Deps extends Pick<StepDeps, "keepOutput"> {
  readonly registry: Registry;
  readonly membership: Pick<Membership, "view" | "onChange">;
  readonly leaseManager: LeaseManager;
  readonly clock: Clock;
  readonly log: Log;
  readonly transport: FileTransport;
  readonly timings?: Timings;
  readonly cipher: ValueCipher;
  readonly awaitKey?: () => Promise<void>;
  /** Both are omitted if instances get nothing from the registry's images and secrets. */
  readonly images?: RegistryImages;
  readonly environment?: EnvironmentResolver;
  readonly network?: Pick<InstanceNetwork, "expose" | "permit">;
  /** Omitted if there are no load balancers. */
  readonly withdrawals?: Pick<Withdrawals, "afterRequests">;
}

interface Options {
  readonly dataDir: string;
  readonly imageSettings: readonly ImageSetting[];
  /** Directory for local instance disks. */
  readonly directory: string;
  /** Per-instance quota in MiB for files other than disks. Unlimited if 0 or omitted. */
  readonly homeMb?: number;
  readonly trialAddress?: string | undefined;
  /** Directory for instance exports. */
  readonly exports: string;
  /** Why this host stores no new exports. It changes while the agent runs. */
  readonly exportRefusal?: string | null;
  /** Directory for disks shared between hosts, if any. */
  readonly shared: string | null;
  readonly volumeGroup?: string | null;
  /** File with the secret shared by clusters that transfer instances to each other, if any. */
  readonly secretPath: string | null;
  /** The settings that decide where this host runs load balancers. If omitted, it runs none. */
  readonly balancers?: { readonly setting: string | null; readonly apiAddresses: readonly string[] };
  readonly backups: BackupStoreSetting;
}

/** The part of a host's instance report that is constant while the agent runs. */
type HostCapabilities = Pick<HostInstances, "shared" | "limits">;

/** Reconciles every instance that the registry assigns to this host. */
export class InstanceManager implements LocalInstances, AsyncDisposable {
  readonly consoles: Consoles;
  readonly usages: Usages;
  readonly insideChecks: InsideChecks;
  readonly redact: Provisioning["redact"];
  readonly backups: InstanceBackups;
  readonly retainedFiles: MeshRetainedFiles;
  readonly containerVolumes: HostVolumes;
  readonly #deps: Deps;
  readonly #migrations: Migrations;
  readonly #hostDrivers: HostDrivers;
  readonly #drivers: HostDrivers["drivers"];
  readonly #provisioning: Provisioning;
  readonly #osInstaller: OsInstaller;
  readonly #startSlots = new StartSlots();
  readonly #leases: InstanceLeases;
  readonly #storage: InstanceStorage;
  readonly #volumes: LvmVolumes | undefined;
  readonly #transfers: DiskTransfers;
  readonly #exports: Exports;
  readonly #sender: RemoteSender;
  readonly #receiver: RemoteReceiver;
  readonly #outputDirectory: string;
  readonly #capabilities: HostCapabilities;
  readonly #balancers: NonNullable<Options["balancers"]>;
  readonly #haproxy = new HaproxyInstallation();
  readonly #reconcilers = new Map<string, InstanceReconciler>();
  readonly #listeners = new Set<() => void>();
  readonly #stack = new AsyncDisposableStack();
  readonly #stopped = new AbortController();
  readonly #measurements: Loop;
  /** Measures the volume group separately, because LVM may hang on a failing disk. */
  readonly #volumeMeasurements: Loop;
  #isMonitoringDisks = false;
  #failedProbes = 0;
  #usage: readonly NamedUsage[] = [];
  #diskCapacity: number | null = null;
  #exported: readonly InstanceExport[] = [];
  readonly #changes: Debouncer;
  #balancing: BalancerReport | undefined;
  readonly #nextImages: NextImages;
  readonly #cleaner: LeftoverCleaner;

  private constructor(
    deps: Deps,
    options: Options,
    capabilities: HostCapabilities,
    hostDrivers: HostDrivers,
  ) {
    const { registry, clock, log } = deps;
    const { dataDir, imageSettings, directory: local, shared } = options;
    const directory = join(dataDir, "instances");
    this.#deps = deps;
    const notify = (): void => {
      for (const listener of this.#listeners) listener();
    };
    this.#changes = new Debouncer(deps, notify, { afterMs: NOTIFY_DELAY_MS, everyMs: NOTIFY_INTERVAL_MS });
    this.#nextImages = new NextImages({
      ...deps,
      prepare: (image) => this.#prepareImage({ image }, this.#stopped.signal),
      self: deps.transport.self,
      onChange: () => this.#changes.schedule(),
    });
    this.#capabilities = capabilities;
    this.#balancers = options.balancers ?? { setting: BALANCERS_OFF, apiAddresses: [] };
    const { signal: stopped } = this.#stopped;
    const onError = (err: unknown): void => deps.log.warn({ err }, "failed to measure this host's storage");
    this.#measurements = new Loop(deps, () => this.#measure(), { everyMs: MEASURE_EVERY_MS, onError });
    this.#volumeMeasurements = new Loop(deps, () => this.#measureVolumes(), { onError });
    this.#volumes = openVolumes({ ...deps, stopped }, options.volumeGroup ?? null);
    const entriesInUse = () => entriesBeingRestored(registry.state);
    this.#storage = new InstanceStorage({ local, shared, volumes: this.#volumes, stopped, entriesInUse });
    const stored = (uuid: string) =>
      registry.state.instances.get(uuid) ?? ({ uuid, diskTemplate: "file" } as const);
    this.#outputDirectory = directory;
    const hasReconciler = (uuid: string): boolean => this.#reconcilers.has(uuid);
    this.#cleaner = new LeftoverCleaner({ ...deps, storage: this.#storage, hasReconciler }, directory);
    const disks = {
      directoryOf: (uuid: string): string => this.#storage.directoryOf(stored(uuid)),
      pack: async (uuid: string, signal: AbortSignal) => {
        await this.backups.schedule.interrupt(uuid, signal);
        return this.#storage.pack(stored(uuid), signal);
      },
      packRetained: (id: string, signal: AbortSignal) => this.#storage.packRetained(id, signal),
      hold: (uuid: string, signal: AbortSignal) => this.hold(uuid, signal),
      ownerOf: (image: string) => {
        const user = imageSettings.find(({ name }) => name === image)?.user ?? null;
        // If the configured Unix user is unusable, that is reported when the instance starts.
        return userOf(user).catch(() => null);
      },
    };
    const replacing = { hold: (uuid: string, signal: AbortSignal) => this.#holdToReplace(uuid, signal) };
    const exportOf = (name: string): string => this.#exports.directoryOf(name);
    this.#transfers = this.#stack.use(new DiskTransfers({ ...deps, ...disks, exportOf }));
    this.#exports = new Exports(
      { ...deps, storage: this.#storage, transfers: this.#transfers, ...disks, ...replacing },
      { directory: options.exports, dataDir, refusal: () => options.exportRefusal ?? null },
    );
    this.retainedFiles = new MeshRetainedFiles({
      ...deps,
      ...disks,
      storage: this.#storage,
      transfers: this.#transfers,
      ...replacing,
    });
    const { self } = deps.transport;
    const receiverDeps = { registry, clock, self, storage: this.#storage, ...disks, ...replacing };
    this.#sender = new RemoteSender({ ...deps, ...disks }, options);
    this.#receiver = this.#stack.use(new RemoteReceiver({ ...receiverDeps, network: deps.network }, options));
    const supervisor = this.#stack.use(new Supervisor({ clock, log }));
    this.#hostDrivers = this.#stack.use(hostDrivers);
    this.#drivers = hostDrivers.drivers;
    this.#provisioning = provisioningOf({ ...deps, whyNoBalancer: () => this.#whyNoBalancer() }, hostDrivers);
    const { provide, redact } = this.#provisioning;
    this.redact = redact;
    this.insideChecks = insideChecksOf({ registry, redact, drivers: hostDrivers });
    this.#osInstaller = new OsInstaller({ ...deps, self }, hostDrivers.definitions);
    const { vm: driver } = hostDrivers.drivers;
    const reconcilerOf = (uuid: string): InstanceReconciler => this.#ensureReconciler(uuid);
    this.#migrations = new Migrations({
      ...deps,
      uptimeMs,
      driver,
      storage: this.#storage,
      reconcilerOf,
      provide,
    });
    const runExclusive = <T>(uuid: string, work: () => Promise<T>): Promise<T> =>
      this.#ensureReconciler(uuid).runExclusive(work);
    const workloads = { driver, drivers: hostDrivers.drivers, storage: this.#storage, runExclusive };
    const { container } = hostDrivers.drivers;
    const users: VolumeUsers = {
      hold: (uuid, signal) => {
        const stop = () => this.hold(uuid, signal);
        return deps.withdrawals?.afterRequests(uuid, signal, stop) ?? stop();
      },
      wake: (uuid) => this.#wake(uuid),
      runExclusive,
      isRunning: (uuid) => runExclusive(uuid, async () => (await container.inspect(uuid)).state === "up"),
      kill: (uuid) => runExclusive(uuid, () => container.kill(uuid)),
    };
    const { tag, ...forVolumes } = hostDrivers.forVolumes;
    const onChange = (): void => this.#changes.schedule();
    this.containerVolumes = this.#stack.use(
      new HostVolumes({ ...deps, ...forVolumes, storage: this.#storage, users, onChange }, tag),
    );
    this.backups = this.#stack.use(
      new InstanceBackups(
        { ...deps, ...disks, ...replacing, ...workloads, volumes: this.containerVolumes, onChange },
        { ...options.backups, dataDir },
      ),
    );
    const stores = [vmReplicas({ ...deps, ...workloads, self }), this.containerVolumes.replicas];
    new ReplicationSecondary({ ...deps, stores }).serve();
    const connect = async (uuid: string, kind: ConsoleKind, attached?: AttachedCommand) => {
      if (attached !== undefined) return attachCommand({ ...deps, drivers: hostDrivers }, uuid, attached);
      if (isVolumeTransfer(kind)) return this.containerVolumes.transfer(uuid, kind);
      if (kind === "output") return outputConsole({ runner: hostDrivers.drivers.process, clock }, uuid);
      return kind === "exec" ? hostDrivers.connectForExec(uuid) : driver.console(uuid, kind);
    };
    this.consoles = this.#stack.use(new MeshConsoles({ ...deps, connect }));
    this.usages = new MeshUsage({ ...deps, own: () => this.#usage });
    const onExpiring = (uuid: string): void => void this.#requestStop(uuid);
    const { startUnitFence } = hostDrivers;
    this.#leases = new InstanceLeases(
      { ...deps, uptimeMs, supervisor, startUnitFence, onExpiring },
      { self, directory },
    );
  }

  /** Probes this host's capabilities without starting or changing any instance. */
  static async open(deps: Deps, options: Options): Promise<InstanceManager> {
    const { dataDir, imageSettings, directory, shared, homeMb = 0, trialAddress } = options;
    await mkdir(join(dataDir, "instances"), { recursive: true, mode: 0o711 });
    if (imageSettings.length > 0) await makeDirectory(directory, 0o711);
    let opened: InstanceManager | null = null;
    const onEnd = (uuid: string): void => {
      if (opened !== null) opened.#reconcilers.get(uuid)?.wake();
    };
    const { self } = deps.transport;
    const hostDrivers = await openDrivers(
      { ...deps, onEnd },
      { self, dataDir, imageSettings, local: directory, homeMb, trialAddress },
    );
    const name =
      shared === null
        ? null
        : await sharedDirectoryId(shared).catch((err: unknown) => {
            deps.log.warn(
              { err },
              "shared directory is unusable; instances that need it will not be placed on this host",
            );
            return null;
          });
    const capabilities = { shared: name, limits: hostDrivers.limits };
    opened = new InstanceManager(deps, options, capabilities, hostDrivers);
    return opened;
  }

  async start(): Promise<void> {
    const { registry, clock, log } = this.#deps;
    this.#stack.use(this.#leases).start();
    this.#stack.use(this.#deps.images)?.start();
    // Shutdown does not wait for a measurement, which may hang with a disk.
    for (const loop of [this.#measurements.start(), this.#volumeMeasurements])
      this.#stack.defer(() => loop[Symbol.dispose]());
    this.#stack.use(
      registry.watch(["instances"], (changes) => {
        if (changes === null) this.#wakeAll();
        else for (const { id } of changes) this.#wake(id);
      }),
    );
    this.#stack.use(registry.watch(["volumes"], () => this.#nextImages.keepStandby()));
    const followGroups = (): void => {
      this.#wakeForGroups();
      this.#nextImages.update(this.#reconcilers.keys());
    };
    const groupChanges = this.#stack.use(
      new Debouncer({ clock }, followGroups, { everyMs: INSTANCE_SCAN_MS }),
    );
    this.#stack.use(registry.watch([SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC], () => groupChanges.schedule()));
    this.#stack.use(registry.watch(["secrets", "configVersions"], () => this.#wakeAll()));
    this.#stack.use(
      registry.watch(["cluster"], () => {
        if (this.#offersImages) this.#changes.schedule();
        if (isRehearsal(registry.state)) this.#wakeAll();
      }),
    );
    // The balancers' default address and the instances' variables depend on this host's member record.
    let offered = this.balancerOffer.defaultBalancer;
    const ownAddress = () => registry.state.members.get(this.#deps.transport.self)?.addr;
    let address = ownAddress();
    this.#stack.use(
      registry.watch(["members"], () => {
        if (address !== ownAddress()) this.#wakeAll();
        address = ownAddress();
        if (offered !== this.balancerOffer.defaultBalancer) this.#changes.schedule();
        offered = this.balancerOffer.defaultBalancer;
      }),
    );
    const onError = (err: unknown): void => log.warn({ err }, "failed to probe what this host can run");
    const probes = new Loop(this.#deps, () => this.#probe(), { retryMs: PROBE_RETRY_MS_MAX, onError });
    this.#stack.defer(() => probes[Symbol.dispose]());
    this.#stack.use(
      watchOptIns(() => {
        probes.wake();
        probes.start();
      }),
    );
    if (this.#hostDrivers.hasFailedProbe) probes.start();
    for (const name of NETWORK_TOOLS) this.#stack.use(watchProgram(name, () => this.#changes.schedule()));
    this.#stack.use(await this.#haproxy.watch(() => this.#changes.schedule()));
    if (!this.#haproxy.isFound && ![null, BALANCERS_OFF].includes(this.#balancers.setting))
      this.#deps.log.warn({}, "load balancing is disabled on this host until haproxy is installed");
    await this.#cleaner.scan();
    await this.containerVolumes.start();
    const known = await Promise.all(
      [...Object.values(this.#drivers), this.#storage].map((one) => one.list()),
    );
    for (const uuid of known.flat().filter(isPlainUuid)) this.#ensureReconciler(uuid);
    this.#wakeAll();
    this.backups.start();
    await this.#measure();
    await this.#watchDisks();
  }

  reports(): HostInstances {
    let quoted = 0;
    const reports = [...this.#reconcilers.values()].flatMap(({ report }) => {
      if (report?.end === undefined) return report ?? [];
      quoted += 1;
      return quoted <= INSTANCES_WITH_OUTPUT_MAX ? report : { ...report, end: { ...report.end, said: "" } };
    });
    const [{ registryImages }, volumes] = [this.#hostDrivers, this.containerVolumes.report];
    return {
      ...this.#capabilities,
      ...this.balancerOffer,
      ...(this.#balancing && { balancing: this.#balancing }),
      ...(registryImages && { registryImages }),
      ...(hasNetworkTools() && { forwardsPorts: true }),
      systems: this.#hostDrivers.systems,
      used: Math.round(this.#usage.reduce((sum, { memory = 0 }) => sum + memory, 0) / 2 ** 20),
      ...(this.#diskCapacity === null ? {} : { room: this.#diskCapacity }),
      ...this.#volumes?.offer,
      ...(this.#hostDrivers.runsContainers && {
        containerVolumes: {
          ...volumes,
          reports: volumes.reports.map((one) => ({ ...one, ...this.backups.schedule.reportFor(one.id) })),
        },
      }),
      output: this.#outputDirectory,
      exports: [...this.#exported],
      ...this.#nextImages.hostReport(),
      ...(this.#hostDrivers.cpu && { cpu: this.#hostDrivers.cpu }),
      instances: fitInstanceReports(
        reports.slice(0, INSTANCES_PER_HOST_MAX).map((report) => ({
          ...report,
          ...this.#nextImages.reportFor(report.uuid),
          ...this.backups.schedule.reportFor(report.uuid),
        })),
      ),
    };
  }

  /** Stops an instance until the result is disposed. */
  hold(uuid: string, signal: AbortSignal): Promise<Disposable> {
    return this.#ensureReconciler(uuid).hold(signal);
  }

  reportOf(uuid: string): InstanceReport | null {
    return this.#reconcilers.get(uuid)?.report ?? null;
  }

  /** Returns the last lines of an instance's output, with its secrets masked. */
  async lastOutputOf(uuid: string): Promise<string> {
    const { data } = await this.#drivers.process.readOutput(uuid, null);
    const instance = requireInstance(this.#deps.registry, uuid);
    return trimOutputTail(this.#provisioning.redact(instance, data.toString()));
  }

  reportBalancing(report: BalancerReport | undefined): void {
    this.#balancing = report;
    this.#changes.schedule();
  }

  get exports(): LeftoverPaths {
    return { leftoverPaths: () => this.#exports.leftoverPaths(), onDeleted: () => this.#measure() };
  }

  get balancerOffer(): BalancerOffer {
    const { registry, transport } = this.#deps;
    return balancerOfferOf({
      ...this.#balancers,
      hasHaproxy: this.#haproxy.isFound,
      allowsImages: this.#hostDrivers.registryImages !== undefined,
      address: registry.state.members.get(transport.self)?.addr,
    });
  }

  pidOf(uuid: string): Promise<number | null> {
    return this.#drivers.process.pidOf(uuid);
  }

  /** Returns the programs and VMs that run here. A container's files come from its image. */
  async scanTargets(): Promise<readonly ScanTarget[]> {
    const { registry, transport } = this.#deps;
    const targets: ScanTarget[] = [];
    for (const { uuid, kind, host } of instancesOn(registry.state, transport.self).instances) {
      if (host !== transport.self || kind === "container") continue;
      const pid = await this.pidOf(uuid);
      if (pid !== null) targets.push({ key: instanceKey(uuid), pid, counts: kind === "vm" ? "qemu" : "all" });
    }
    return targets;
  }

  get usage(): readonly NamedUsage[] {
    return this.#usage;
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  get taskHandlers(): readonly TaskHandler[] {
    return [
      {
        name: SETTLE_TASK,
        execute: async ({ params, signal, appendLog }) => {
          const { uuid } = parseOrBadRequest(InstanceTaskParams, params);
          const reconciler = this.#ensureReconciler(uuid);
          using _followed = this.#osInstaller.follow(uuid, { signal, appendLog });
          const former = reconciler.startTimes;
          const state = await reconciler.settled(signal);
          const slow = reconciler.startTimes === former ? null : reconciler.startTimes?.slowStartMessage;
          if (typeof slow === "string") appendLog(slow);
          const end = state === "up" || state === "failed" ? await reconciler.earlyExitReason(signal) : null;
          const instance = this.#deps.registry.state.instances.get(uuid);
          const name = instance?.name ?? uuid;
          const hold =
            state === "down" && instance?.wanted === "up" && holdOf(this.#deps.registry.state, instance);
          if (hold) appendLog(`${name} ${describeHold(hold)}`);
          if (end !== null) appendLog(`${name} started but is no longer running: ${end}`);
          return { state };
        },
      },
      {
        name: CATCH_UP_TASK,
        execute: (task) => {
          const { uuid } = parseOrBadRequest(InstanceTaskParams, task.params);
          return untilCaughtUp(this.#deps, this.#ensureReconciler(uuid), task);
        },
      },
      ...this.backups.taskHandlers,
      ...this.containerVolumes.taskHandlers,
      this.retainedFiles.taskHandler,
      { name: VERIFY_OS_TASK, execute: (task) => this.#osInstaller.verify(task) },
      {
        name: PREPARE_IMAGE_TASK,
        execute: async ({ params, signal }) => {
          await this.#prepareImage(parseOrBadRequest(ImageTaskParams, params), signal).catch(
            (error: unknown) => {
              throw new AppError("change_refused", {
                what: "prepare the image",
                reason: errorMessage(error),
              });
            },
          );
          return null;
        },
      },
      { name: MIGRATE_TASK, execute: (task) => this.#migrations.send(task) },
      { name: RECREATE_DISKS_TASK, execute: (task) => this.#recreateDisks(task) },
      {
        name: EXPORT_TASK,
        execute: async (task) => {
          await this.#exports.write(task);
          await this.#measure();
          return null;
        },
      },
      { name: IMPORT_TASK, execute: (task) => this.#exports.read(task) },
      { name: PREPARE_TRANSFER_TASK, execute: () => this.#sender.prepare() },
      { name: SEND_INSTANCE_TASK, execute: (task) => this.#sender.send(task) },
      { name: RECEIVE_INSTANCE_TASK, execute: (task) => this.#receiver.receive(task) },
    ];
  }

  /** Stops reconciling and leaves the instances running. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort(new Error("the agent is shutting down"));
    this.#changes[Symbol.dispose]();
    await Promise.all([...this.#reconcilers.values()].map((reconciler) => reconciler[Symbol.asyncDispose]()));
    await this.#stack.disposeAsync();
  }

  #whyNoBalancer(): string | null {
    if (listenAddressOf(this.balancerOffer, ANY_HOSTS) === null)
      return this.#haproxy.isFound ? "this host runs none; see balancer_listen" : "install haproxy";
    return (this.#balancing?.isRejected && this.#balancing.failure) ?? null;
  }

  get #offersImages(): boolean {
    return this.#hostDrivers.systems.length > 0 || this.#hostDrivers.registryImages !== undefined;
  }

  /** Applies root's opt-ins. If the test container fails, resolves with the delay until the next attempt. */
  async #probe(): Promise<number | void> {
    await this.#hostDrivers.probe();
    await this.#measure();
    await this.#watchDisks();
    this.#changes.schedule();
    this.#wakeAll();
    this.#failedProbes = this.#hostDrivers.hasFailedProbe ? this.#failedProbes + 1 : 0;
    if (this.#failedProbes > 0) return backoffMs(this.#failedProbes - 1, PROBE_RETRY_MS, PROBE_RETRY_MS_MAX);
  }

  async #recreateDisks({ params, signal, appendLog }: HostTask): Promise<null> {
    const { uuid, disks } = parseOrBadRequest(RecreateDisksParams, params);
    using _held = await this.#holdToReplace(uuid, signal);
    const instance = requireInstance(this.#deps.registry, uuid);
    const recreated = await this.#storage.recreateLost(instance, disks);
    const indexes = instance.disks.flatMap((disk, index) => (recreated.includes(disk.uuid) ? [index] : []));
    appendLog(indexes.length === 0 ? "no disk was lost" : `recreated empty: disk ${indexes.join(", ")}`);
    return null;
  }

  async #prepareImage(
    { image, ...options }: Static<typeof ImageTaskParams>,
    signal: AbortSignal,
  ): Promise<void> {
    const { kind = "container" } = this.#deps.registry.state.images.get(image)?.definition ?? {};
    if (kind === "container") await this.#drivers.container.prepareImage?.(image, signal);
    else await this.#deps.images?.prepare(image, options, signal);
  }

  async #holdToReplace(uuid: string, signal: AbortSignal): Promise<Disposable> {
    await this.backups.schedule.interrupt(uuid, signal);
    using held = new DisposableStack();
    held.use(await holdToReplace(this.#deps, this.#ensureReconciler(uuid), { uuid, signal }));
    held.use(await this.containerVolumes.suspend(uuid, signal));
    return held.move();
  }

  /** Monitors free space on each file system that instances share with the agent. */
  async #watchDisks(): Promise<void> {
    if (!this.#offersImages || this.#isMonitoringDisks) return;
    this.#isMonitoringDisks = true;
    const running = (): string[] =>
      [...this.#reconcilers].flatMap(([uuid, { report }]) => (report?.state === "up" ? [uuid] : []));
    const deps = { ...this.#deps, drivers: this.#drivers, storage: this.#storage, running };
    for (const directory of await onePathPerDevice([this.#outputDirectory, this.#storage.local])) {
      const monitor = this.#stack.use(new DiskSpaceMonitor(deps, directory));
      monitor.start();
      this.#stack.use(this.onChange(() => monitor.wake()));
    }
  }

  #wakeAll(): void {
    for (const reconciler of this.#reconcilers.values()) reconciler.wake();
    for (const uuid of this.#deps.registry.state.instances.keys()) this.#wake(uuid);
    this.#nextImages.update(this.#reconcilers.keys());
  }

  /** Wakes the instances whose group has changed their fence, as by a resize, or wants them to run again. */
  #wakeForGroups(): void {
    const { state } = this.#deps.registry;
    for (const [uuid, reconciler] of this.#reconcilers) {
      const instance = state.instances.get(uuid);
      if (instance?.wanted !== "up") continue;
      const isMisfenced = needsFence(state, instance) === this.#leases.isExempt(uuid);
      if (isMisfenced || (hasFinished(reconciler.report) && restartsAlways(state, uuid))) reconciler.wake();
    }
  }

  #wake(uuid: string): void {
    const { registry, transport } = this.#deps;
    const { self } = transport;
    const known = this.#reconcilers.get(uuid);
    const { host, former, replica } = registry.state.instances.get(uuid) ?? {};
    if (known !== undefined) known.wake();
    // A member could have written anything to the registry, so only a plain UUID may become a directory name.
    else if ([host, former, replica?.host].includes(self) && isPlainUuid(uuid)) this.#ensureReconciler(uuid);
  }

  #ensureReconciler(uuid: string): InstanceReconciler {
    const known = this.#reconcilers.get(uuid);
    if (known !== undefined) return known;
    const reconciler: InstanceReconciler = new InstanceReconciler(
      {
        ...this.#deps,
        self: this.#deps.transport.self,
        transfers: this.#transfers,
        drivers: this.#drivers,
        definitions: this.#osInstaller,
        provisioning: this.#provisioning,
        leases: this.#leases,
        volumes: this.containerVolumes,
        startSlots: this.#startSlots,
        takeFinalBackup: (instance, state) => this.backups.final.take(instance, state, this.#stopped.signal),
        storage: this.#storage,
        primary: new ReplicationPrimary(
          { ...this.#deps, driver: this.#drivers.vm, storage: this.#storage },
          uuid,
          () => reconciler.wake(),
        ),
        onChange: () => this.#changes.schedule(),
        onGone: () => {
          if (this.#reconcilers.get(uuid) === reconciler) this.#reconcilers.delete(uuid);
          void reconciler[Symbol.asyncDispose]();
          // The instance may have been assigned to this host again in the meantime.
          const { registry, transport } = this.#deps;
          if (registry.state.instances.get(uuid)?.host === transport.self) this.#wake(uuid);
        },
      },
      uuid,
    );
    this.#reconcilers.set(uuid, reconciler);
    if (!this.#stopped.signal.aborted) reconciler.start();
    this.#measurements.resume();
    return reconciler;
  }

  async #requestStop(uuid: string): Promise<void> {
    this.#deps.log.warn(
      { instance: uuid },
      "stopping an instance because this host is cut off from the cluster",
    );
    for (const driver of Object.values(this.#drivers)) await driver.requestStop(uuid).catch(() => undefined);
  }

  async #measureVolumes(): Promise<void> {
    if ((await this.#volumes?.measure()) === true) this.#changes.schedule();
  }

  /** Removes leftover instance files, then refreshes usage, disk capacity and the list of exports. Never rejects. */
  async #measure(): Promise<void> {
    if (this.#reconcilers.size === 0) this.#measurements.pause(IDLE_MEASURE_MS);
    this.#volumeMeasurements.tick();
    this.#nextImages.keepStandby();
    await this.#cleaner.clean();
    try {
      const exported = await this.#exports.list();
      const diskCapacity = this.#offersImages ? await this.#storage.capacityMib() : null;
      const isUpdated = JSON.stringify(exported) !== JSON.stringify(this.#exported);
      this.#exported = exported;
      const hasChanged =
        diskCapacity !== null &&
        Math.abs(diskCapacity - (this.#diskCapacity ?? 0)) > diskCapacity * CAPACITY_CHANGE_MIN;
      if (hasChanged) this.#diskCapacity = diskCapacity;
      if (isUpdated || hasChanged) this.#changes.schedule();
      this.#usage = await usageOnHost(this.#drivers, this.#storage, this.#deps, this.#usage);
    } catch (err) {
      this.#deps.log.warn({ err }, "failed to measure instance resource usage");
    }
  }
}

/**
 * Returns the ID by which hosts recognize a shared directory; the first host writes it. The directory is not created
 * here, because that would hide a missing mount.
 */
async function sharedDirectoryId(directory: string): Promise<string> {
  const path = join(directory, ".muster-folder");
  await writeFile(path, `${randomUUID()}\n`, { flag: "wx", mode: 0o644 }).catch((error: unknown) => {
    if (errorCode(error) !== "EEXIST") throw error;
  });
  return (await readFile(path, "utf8")).trim();
}
