import { randomUUID } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- uses no instance's directory
import { mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { Type } from "typebox";

import { Gathering } from "#agent/clock/gathering.ts";
import { makeFolder } from "#agent/files/make-folder.ts";
import type { Beat, Clock } from "#agent/ports/clock.ts";
import type { ConsoleKind, Consoles, LocalInstances, SystemSetting, Usages } from "#agent/ports/instances.ts";
import type { HostTask, HostWork } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/transport.ts";
import type { LeaseOffice } from "#agent/supervision/lease.ts";
import { Supervisor } from "#agent/supervision/supervisor.ts";
import { uptimeMs } from "#agent/supervision/uptime.ts";
import { userOf } from "#agent/supervision/users.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { MIGRATE } from "#shared/instances/moves.ts";
import { VERIFY } from "#shared/instances/os-definitions.ts";
import { PREPARE, RECEIVE, SEND } from "#shared/instances/remote.ts";
import { CATCH_UP, SETTLE } from "#shared/instances/steps.ts";
import { EXPORT, IMPORT, REMAKE } from "#shared/instances/work.ts";
import {
  INSTANCES_PER_HOST_MAX,
  INSTANCES_QUOTED_MAX,
  type HostInstances,
  type InstanceExport,
  type InstanceKind,
} from "#shared/model/instances.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import { KnownKind } from "#shared/registry/records/instance.ts";
import { laterValues } from "#shared/registry/reducers/later-values.ts";
import { MeshConsoles } from "./consoles.ts";
import { Definitions } from "./definitions/definitions.ts";
import { openVolumes, type Volumes } from "./disks/volumes.ts";
import { DiskWatch, disksOf } from "./disk-watch.ts";
import { openDrivers, type DriversOfHost } from "./drivers-of-host.ts";
import { Exports } from "./exports.ts";
import { InstanceKeeper } from "./keeper.ts";
import { FENCE_FOLDER, InstanceLeases } from "./leases.ts";
import { MeshUsage } from "./mesh-usage.ts";
import { Migrations } from "./migrations.ts";
import { formed, isPlainUuid, PlainUuid } from "./names.ts";
import { outputConsole } from "./output-console.ts";
import { RemoteReceiver } from "./remote/receiver.ts";
import { RemoteSender } from "./remote/sender.ts";
import { Primary } from "./replicas/primary.ts";
import { Secondary } from "./replicas/secondary.ts";
import { holdToReplace, untilCaughtUp } from "./replicas/tasks.ts";
import { StartSlots } from "./start-slots.ts";
import { Storage } from "./storage.ts";
import { Transfers } from "./transfers.ts";
import { usageOnHost, type NamedUsage } from "./usage.ts";

const Subject = Type.Object({ uuid: PlainUuid });
const Remaking = Type.Object({
  ...Subject.properties,
  /** The disks to recreate, or null for all lost disks. */
  disks: Type.Union([Type.Array(PlainUuid), Type.Null()]),
});
/** Interval between usage measurements and export scans. `IDLE_MEASURE_MS` applies on a host without instances. */
const MEASURE_EVERY_MS = 10_000;
const IDLE_MEASURE_MS = 60_000;
/** Smallest relative change in disk capacity that is reported. */
const ROOM_STEP = 0.01;
/** Changes within this interval are reported together. */
const GATHER_MS = 100;
/** Delay before the first change after a quiet period is reported, so that related changes are included. */
const SOON_MS = 20;
const ANSWER_MS_MAX = 2500;

interface Deps {
  readonly registry: Registry;
  readonly office: LeaseOffice;
  readonly clock: Clock;
  readonly log: Log;
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  /** If omitted, driver calls are not timed. */
  readonly timings?: Timings;
}

interface Options {
  readonly dataDir: string;
  readonly systems: readonly SystemSetting[];
  /** Directory for local instance disks. */
  readonly folder: string;
  /** Per-instance quota in MiB for files other than disks. Unlimited if 0 or omitted. */
  readonly homeMb?: number;
  /** Directory for instance exports. */
  readonly exports: string;
  /** Directory for disks shared between hosts, if any. */
  readonly shared: string | null;
  /** LVM volume group for instance disks, if any. */
  readonly volumeGroup?: string | null;
  /** File with the secret shared by clusters that transfer instances to each other, if any. */
  readonly secretPath: string | null;
  /** Listen address for elastic cluster load balancers. Omitted if this host runs none. */
  readonly balancer?: string;
}

/** The part of a host's instance report that is constant while the agent runs. */
type Offer = Pick<HostInstances, "systems" | "shared" | "limits" | "balancer">;

/** Reconciles every instance that the registry assigns to this host. */
export class Instances implements LocalInstances, AsyncDisposable {
  readonly consoles: Consoles;
  readonly usages: Usages;
  readonly #deps: Deps;
  readonly #migrations: Migrations;
  readonly #drivers: DriversOfHost["drivers"];
  readonly #definitions: Definitions;
  readonly #startSlots = new StartSlots();
  readonly #leases: InstanceLeases;
  readonly #storage: Storage;
  readonly #volumes: Volumes | undefined;
  readonly #transfers: Transfers;
  readonly #exports: Exports;
  readonly #sender: RemoteSender;
  readonly #receiver: RemoteReceiver;
  readonly #output: string;
  readonly #offer: Offer;
  readonly #keepers = new Map<string, InstanceKeeper>();
  readonly #listeners = new Set<() => void>();
  readonly #stack = new AsyncDisposableStack();
  readonly #stopped = new AbortController();
  #measuring: Beat | null = null;
  #usage: readonly NamedUsage[] = [];
  #room: number | null = null;
  #exported: readonly InstanceExport[] = [];
  readonly #changes: Gathering;
  /** UUIDs of instances whose disks were being received when the previous agent run ended. */
  #leftovers: readonly string[] = [];
  #isTidy = false;

  private constructor(deps: Deps, options: Options, offer: Offer, found: DriversOfHost) {
    const { registry, clock, log } = deps;
    const { dataDir, systems, folder: local, shared } = options;
    const folder = join(dataDir, "instances");
    this.#deps = deps;
    const tell = (): void => {
      for (const listener of this.#listeners) listener();
    };
    this.#changes = new Gathering(deps, tell, { afterMs: SOON_MS, everyMs: GATHER_MS });
    this.#offer = offer;
    const { signal: stopped } = this.#stopped;
    this.#volumes = openVolumes({ ...deps, stopped }, options.volumeGroup ?? null);
    this.#storage = new Storage({ local, shared, volumes: this.#volumes, stopped });
    const stored = (uuid: string) =>
      registry.state.instances.get(uuid) ?? ({ uuid, diskTemplate: "file" } as const);
    this.#output = folder;
    const disks = {
      folderOf: (uuid: string): string => this.#storage.folderOf(stored(uuid)),
      pack: (uuid: string, signal: AbortSignal) => this.#storage.pack(stored(uuid), signal),
      hold: (uuid: string, signal: AbortSignal) => this.#keep(uuid).hold(signal),
      ownerOf: (system: string) => {
        const user = systems.find(({ name }) => name === system)?.user ?? null;
        // An unusable user is reported when the instance starts.
        return userOf(user).catch(() => null);
      },
    };
    const replacing = { hold: (uuid: string, signal: AbortSignal) => this.#holdToReplace(uuid, signal) };
    const exportOf = (name: string): string => this.#exports.folderOf(name);
    this.#transfers = this.#stack.use(new Transfers({ ...deps, ...disks, exportOf }));
    this.#exports = new Exports(
      { registry, transfers: this.#transfers, ...disks, ...replacing },
      { folder: options.exports, dataDir },
    );
    const { self } = deps.transport;
    const reception = { registry, clock, self, storage: this.#storage, ...disks, ...replacing };
    this.#sender = new RemoteSender({ ...deps, ...disks }, options);
    this.#receiver = this.#stack.use(new RemoteReceiver(reception, options));
    const supervisor = this.#stack.use(new Supervisor({ clock, log }));
    this.#drivers = this.#stack.use(found).drivers;
    this.#definitions = new Definitions({ registry, clock, self }, found.definitions);
    const { vm: driver } = found.drivers;
    const keeperOf = (uuid: string): InstanceKeeper => this.#keep(uuid);
    this.#migrations = new Migrations({ ...deps, uptimeMs, driver, storage: this.#storage, keeperOf });
    const alone = <T>(uuid: string, work: () => Promise<T>): Promise<T> => this.#keep(uuid).alone(work);
    new Secondary({ ...deps, driver, storage: this.#storage, alone }).serve();
    const connect = async (uuid: string, kind: ConsoleKind) =>
      kind === "output"
        ? outputConsole({ runner: found.drivers.process, clock }, uuid)
        : driver.console(uuid, kind);
    this.consoles = this.#stack.use(new MeshConsoles({ ...deps, connect }));
    this.usages = new MeshUsage({ ...deps, own: () => this.#usage });
    const onFading = (uuid: string): void => void this.#askToEnd(uuid);
    this.#leases = new InstanceLeases({ ...deps, uptimeMs, supervisor, onFading }, { self, folder });
  }

  /** Probes this host's capabilities without starting or changing any instance. */
  static async open(deps: Deps, options: Options): Promise<Instances> {
    const { dataDir, systems, folder, shared, balancer, homeMb = 0 } = options;
    await mkdir(join(dataDir, "instances"), { recursive: true, mode: 0o711 });
    if (systems.length > 0) await makeFolder(folder, 0o711);
    let opened: Instances | null = null;
    const onEnd = (uuid: string): void => {
      if (opened !== null) opened.#keepers.get(uuid)?.wake();
    };
    const { self } = deps.transport;
    const found = await openDrivers({ ...deps, onEnd }, { self, dataDir, systems, local: folder, homeMb });
    const name =
      shared === null
        ? null
        : await nameOfFolder(shared).catch((err: unknown) => {
            deps.log.warn(
              { err },
              "shared directory is unusable; instances that need it will not be placed on this host",
            );
            return null;
          });
    const offer = {
      systems: found.systems,
      shared: name,
      limits: found.limits,
      ...(balancer === undefined ? {} : { balancer }),
    };
    opened = new Instances(deps, options, offer, found);
    return opened;
  }

  async start(): Promise<void> {
    const { registry, clock } = this.#deps;
    this.#stack.use(this.#leases).start();
    this.#measuring = this.#stack.use(clock.every(MEASURE_EVERY_MS, () => void this.#measure()));
    this.#stack.use(
      registry.watch(["instances"], (changes) => {
        if (changes === null) this.#lookAtAll();
        else for (const { id } of changes) this.#look(id);
      }),
    );
    if (this.#offer.systems.length > 0)
      this.#stack.use(registry.watch(["cluster"], () => this.#changes.add()));
    this.#leftovers = await this.#storage.arriving();
    const known = await Promise.all(
      [...Object.values(this.#drivers), this.#storage].map((one) => one.known()),
    );
    for (const uuid of known.flat().filter(isPlainUuid)) this.#keep(uuid);
    this.#lookAtAll();
    await this.#measure();
    await this.#watchDisks();
  }

  reports(): HostInstances {
    let quoted = 0;
    const reports = [...this.#keepers.values()].flatMap(({ report }) => {
      if (report?.end === undefined) return report ?? [];
      quoted += 1;
      return quoted <= INSTANCES_QUOTED_MAX ? report : { ...report, end: { ...report.end, said: "" } };
    });
    return {
      ...this.#offer,
      systems: this.#offer.systems.filter(({ kind }) => this.#mayOffer(kind)),
      used: Math.round(this.#usage.reduce((sum, { memory = 0 }) => sum + memory, 0) / 2 ** 20),
      ...(this.#room === null ? {} : { room: this.#room }),
      ...this.#volumes?.offer,
      output: this.#output,
      exports: [...this.#exported],
      instances: reports.slice(0, INSTANCES_PER_HOST_MAX),
    };
  }

  /** The most recently measured usage. */
  get usage(): readonly NamedUsage[] {
    return this.#usage;
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  /** Handlers for the instance tasks that jobs assign to this host. */
  get works(): readonly HostWork[] {
    return [
      {
        name: SETTLE,
        carryOut: async ({ params, signal, tell }) => {
          const { uuid } = formed(Subject, params);
          const keeper = this.#keep(uuid);
          using _followed = this.#definitions.follow(uuid, { signal, tell });
          const former = keeper.startTimes;
          const state = await keeper.settled(signal);
          const slow = keeper.startTimes === former ? null : keeper.startTimes?.sentence;
          if (typeof slow === "string") tell(slow);
          const end = state === "up" || state === "failed" ? await keeper.endedAtOnce(signal) : null;
          if (end !== null) tell(`it was started, and runs no more: ${end}`);
          return { state };
        },
      },
      {
        name: CATCH_UP,
        carryOut: (task) => untilCaughtUp(this.#deps, this.#keep(formed(Subject, task.params).uuid), task),
      },
      { name: VERIFY, carryOut: (task) => this.#definitions.verify(task) },
      { name: MIGRATE, carryOut: (task) => this.#migrations.send(task) },
      { name: REMAKE, carryOut: (task) => this.#remake(task) },
      {
        name: EXPORT,
        carryOut: async (task) => {
          await this.#exports.write(task);
          await this.#measure();
          return null;
        },
      },
      { name: IMPORT, carryOut: (task) => this.#exports.read(task) },
      { name: PREPARE, carryOut: () => this.#sender.prepare() },
      { name: SEND, carryOut: (task) => this.#sender.send(task) },
      { name: RECEIVE, carryOut: (task) => this.#receiver.receive(task) },
    ];
  }

  /** Stops reconciling and leaves the instances running. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort(new Error("the agent stops"));
    this.#changes[Symbol.dispose]();
    await Promise.all([...this.#keepers.values()].map((keeper) => keeper[Symbol.asyncDispose]()));
    await this.#stack.disposeAsync();
  }

  /** Checks that the rules level allows an instance kind. Older agents would drop a report with an unknown kind. */
  #mayOffer(kind: InstanceKind): boolean {
    const { cluster, level } = this.#deps.registry.state;
    return cluster === null || laterValues(KnownKind, kind).every(([, since]) => since <= level);
  }

  async #remake({ params, signal, tell }: HostTask): Promise<null> {
    const { uuid, disks } = formed(Remaking, params);
    using _held = await this.#holdToReplace(uuid, signal);
    const instance = this.#deps.registry.state.instances.get(uuid);
    if (instance === undefined) throw new AppError("instance_not_found", { instance: uuid });
    const made = await this.#storage.remake(instance, disks);
    const places = instance.disks.flatMap((disk, place) => (made.includes(disk.uuid) ? [place] : []));
    tell(places.length === 0 ? "no disk was lost" : `made anew, empty: disk ${places.join(", ")}`);
    return null;
  }

  #holdToReplace(uuid: string, signal: AbortSignal): Promise<Disposable> {
    return holdToReplace(this.#deps, this.#keep(uuid), { uuid, signal });
  }

  /** Monitors free space on each file system that instances share with the agent. */
  async #watchDisks(): Promise<void> {
    if (this.#offer.systems.length === 0) return;
    const running = (): string[] =>
      [...this.#keepers].flatMap(([uuid, { report }]) => (report?.state === "up" ? [uuid] : []));
    const deps = { ...this.#deps, drivers: this.#drivers, storage: this.#storage, running };
    for (const folder of await disksOf([this.#output, this.#storage.local])) {
      const watch = this.#stack.use(new DiskWatch(deps, folder));
      watch.start();
      this.#stack.use(this.onChange(() => watch.rouse()));
    }
  }

  #lookAtAll(): void {
    for (const keeper of this.#keepers.values()) keeper.wake();
    for (const uuid of this.#deps.registry.state.instances.keys()) this.#look(uuid);
  }

  #look(uuid: string): void {
    const { registry, transport } = this.#deps;
    const { self } = transport;
    const known = this.#keepers.get(uuid);
    const { host, former, replica } = registry.state.instances.get(uuid) ?? {};
    if (known !== undefined) known.wake();
    // A member could have written anything to the registry, so only a plain UUID may become a directory name.
    else if ([host, former, replica?.host].includes(self) && isPlainUuid(uuid)) this.#keep(uuid);
  }

  #keep(uuid: string): InstanceKeeper {
    const known = this.#keepers.get(uuid);
    if (known !== undefined) return known;
    const keeper: InstanceKeeper = new InstanceKeeper(
      {
        ...this.#deps,
        self: this.#deps.transport.self,
        transfers: this.#transfers,
        drivers: this.#drivers,
        definitions: this.#definitions,
        leases: this.#leases,
        startSlots: this.#startSlots,
        storage: this.#storage,
        primary: new Primary({ ...this.#deps, driver: this.#drivers.vm, storage: this.#storage }, uuid, () =>
          keeper.wake(),
        ),
        onChange: () => this.#changes.add(),
        onGone: () => {
          if (this.#keepers.get(uuid) === keeper) this.#keepers.delete(uuid);
          void keeper[Symbol.asyncDispose]();
          // The instance may have been assigned to this host again in the meantime.
          const { registry, transport } = this.#deps;
          if (registry.state.instances.get(uuid)?.host === transport.self) this.#look(uuid);
        },
      },
      uuid,
    );
    this.#keepers.set(uuid, keeper);
    if (!this.#stopped.signal.aborted) keeper.start();
    this.#measuring?.rouse();
    return keeper;
  }

  async #askToEnd(uuid: string): Promise<void> {
    this.#deps.log.warn(
      { instance: uuid },
      "stopping an instance because this host is cut off from the cluster",
    );
    for (const driver of Object.values(this.#drivers)) await driver.ask(uuid).catch(() => undefined);
  }

  /** Removes partially received disks whose instance has moved elsewhere or whose job has ended. */
  async #sweep(): Promise<void> {
    const { registry } = this.#deps;
    if (this.#leftovers.length === 0) return;
    await registry.readBarrier({ timeoutMs: ANSWER_MS_MAX });
    const { state } = registry;
    const awaited = JSON.stringify(liveJobs(state).map(awaitedStep));
    const isWanted = (uuid: string): boolean =>
      awaited.includes(uuid) || (state.instances.get(uuid)?.source ?? null) !== null;
    for (const uuid of this.#leftovers) if (!isWanted(uuid)) await this.#storage.discard(uuid);
    this.#leftovers = this.#leftovers.filter(isWanted);
  }

  /** Removes the output of instances that were deleted or moved while this agent could not clean up. */
  async #tidy(): Promise<void> {
    const { registry } = this.#deps;
    if (this.#isTidy || registry.state.cluster === null) return;
    const entries = await readdir(this.#output, { withFileTypes: true });
    const folders = entries.filter((entry) => entry.isDirectory() && entry.name !== FENCE_FOLDER);
    const kept = new Set(await this.#storage.known());
    await registry.readBarrier({ timeoutMs: ANSWER_MS_MAX });
    const { self } = this.#deps.transport;
    for (const { name: uuid } of folders) {
      const { host = null, former = null, source = null } = registry.state.instances.get(uuid) ?? {};
      const isHere = [host, former, source].includes(self) || this.#keepers.has(uuid) || kept.has(uuid);
      if (!isHere) await rm(join(this.#output, uuid), { recursive: true, force: true });
    }
    this.#isTidy = true;
  }

  /** Cleans up, then refreshes usage, disk capacity and the list of exports. Never rejects. */
  async #measure(): Promise<void> {
    if (this.#keepers.size === 0) this.#measuring?.rest(IDLE_MEASURE_MS);
    // Not awaited, because LVM may hang on a failing disk.
    void this.#volumes?.measure().then((isNews) => isNews && this.#changes.add());
    for (const clean of [() => this.#sweep(), () => this.#tidy(), () => this.#storage.prune()])
      await clean().catch(() => undefined); // Without quorum, cleanup is retried later.
    try {
      const exported = await this.#exports.list();
      const room = this.#offer.systems.length > 0 ? await this.#storage.room() : null;
      const isNews = JSON.stringify(exported) !== JSON.stringify(this.#exported);
      this.#exported = exported;
      const hasChanged = room !== null && Math.abs(room - (this.#room ?? 0)) > room * ROOM_STEP;
      if (hasChanged) this.#room = room;
      if (isNews || hasChanged) this.#changes.add();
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
async function nameOfFolder(folder: string): Promise<string> {
  const path = join(folder, ".muster-folder");
  await writeFile(path, `${randomUUID()}\n`, { flag: "wx", mode: 0o644 }).catch((error: unknown) => {
    if (!(error instanceof Error && "code" in error && error.code === "EEXIST")) throw error;
  });
  return (await readFile(path, "utf8")).trim();
}
