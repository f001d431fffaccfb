import { rename } from "node:fs/promises";
import type { Duplex } from "node:stream";

import type { ToolShells } from "#agent/instances/drivers/container/tool-shells.ts";
import type { PauseOptions } from "#agent/instances/drivers/write-pause.ts";
import type { InstancePortAllocator } from "#agent/instances/drivers/port-allocator.ts";
import { isPlainUuid } from "#agent/instances/path-component-validation.ts";
import type { ReplicaStore } from "#agent/instances/replication/secondary.ts";
import { retire } from "#agent/instances/storage/disks/retired-disks.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { VolumeTransferKind } from "#agent/ports/instances.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { VolumeMount } from "#agent/ports/privileged.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { replicaHostOf } from "#shared/instances/volumes/replica-host.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { namedMountsIn } from "#shared/model/volume-mounts.ts";
import { VOLUME_REPORTS_MAX, type HostVolumes as VolumesReport } from "#shared/model/volume-reports.ts";
import {
  labelOf,
  ownVolumesOf,
  usersOf,
  volumeNamed,
  volumeSetOf,
  volumesOf,
} from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { silenceOn } from "./connection-silence.ts";
import { Handovers } from "./handovers.ts";
import { HostDowntimes } from "./host-downtimes.ts";
import { LocalVolume } from "./local-volume.ts";
import { commit, seenOf } from "./mirror.ts";
import type { Constraints } from "./owned-volume.ts";
import { meshReplicaLink } from "./replica-link.ts";
import { ReplicationTools } from "./replication-tools.ts";
import { Takeovers } from "./takeovers.ts";
import { VolumeFiles } from "./volume-files.ts";
import { serveVolumeReplicas } from "./volume-replicas.ts";
import type { VolumeRoot } from "./volume-root.ts";
import { volumeTasks } from "./volume-tasks.ts";
import { reportOfVolume } from "#shared/instances/volumes/redundancy.ts";
import { MOUNT_PATH, untilServed, VolumeTransfers } from "./volume-transfers.ts";

const WATCH_MS = { busy: 250, idle: 2000, unused: 600_000 };
const STOP_POLL_MS = 20;

/** The containers on this host, by their instances' UUIDs. */
export interface VolumeUsers {
  hold(uuid: string, signal: AbortSignal): Promise<Disposable>;
  wake(uuid: string): void;
  runExclusive<T>(uuid: string, work: () => Promise<T>): Promise<T>;
  isRunning(uuid: string): Promise<boolean>;
  kill(uuid: string): Promise<void>;
}

interface Deps {
  readonly registry: Registry;
  readonly membership: Pick<Membership, "view" | "onChange">;
  readonly transport: FileTransport;
  readonly clock: Clock;
  readonly log: Log;
  readonly storage: InstanceStorage;
  readonly ports: InstancePortAllocator;
  readonly root: VolumeRoot;
  readonly shells: ToolShells;
  readonly users: VolumeUsers;
  /** Called when `report` changes. */
  readonly onChange: () => void;
}

/** A container's mounts, or what it waits for. */
export type Attachment = { readonly mounts: readonly VolumeMount[] } | { readonly waitsFor: string };

/** Keeps every volume that this host owns, or has a replica of. */
export class HostVolumes implements AsyncDisposable {
  readonly replicas: ReplicaStore;
  readonly taskHandlers: readonly TaskHandler[];
  readonly #deps: Deps;
  readonly #tag: string;
  readonly #volumes = new Map<string, LocalVolume>();
  /** The instances and named volumes whose files are being replaced. */
  readonly #suspended = new Set<{ readonly uuid: string }>();
  readonly #files: VolumeFiles;
  readonly #tools = new ReplicationTools();
  readonly #downtimes: HostDowntimes;
  readonly #handovers: Handovers;
  readonly #transfers: VolumeTransfers;
  readonly #watching: Loop;
  readonly #stack = new DisposableStack();

  /** @param tag Separates several agents on one machine. */
  constructor(deps: Deps, tag: string) {
    const { users, transport, log } = deps;
    [this.#deps, this.#tag] = [deps, tag];
    const files = (this.#files = new VolumeFiles({
      ...deps,
      runExclusive: (uuid, work) => users.runExclusive(uuid, work),
    }));
    this.#downtimes = new HostDowntimes(deps);
    this.#transfers = new VolumeTransfers(deps);
    const common = {
      ...deps,
      self: transport.self,
      reconcilerOf: (id: string) => this.#volumeOf(id).reconciler,
      downMs: (peer: MemberId) => this.#downtimes.downMs(peer),
    };
    const handovers = (this.#handovers = new Handovers({
      ...common,
      holdUsers: (volumes, signal) => this.#holdUsers(volumes, signal),
    }));
    const takeovers = new Takeovers({
      ...common,
      file: files,
      faultOf: (volume) =>
        reportOfVolume({ registry: deps.registry.state, membership: deps.membership }, volume)?.fault,
      silenceOf: (ids) => silenceOn(this.#portsOf(ids)),
    });
    this.replicas = serveVolumeReplicas({ ...common, files });
    this.taskHandlers = volumeTasks({ ...common, handovers });
    const watch = async (signal: AbortSignal): Promise<number> => {
      handovers.update(signal);
      if (await takeovers.update()) return WATCH_MS.busy;
      return this.#volumes.size > 0 ? WATCH_MS.idle : WATCH_MS.unused;
    };
    this.#watching = this.#stack.use(
      new Loop(deps, watch, {
        retryMs: WATCH_MS.busy,
        onError: (err) => log.debug({ err }, "failed to take over a volume"),
      }),
    );
  }

  async start(): Promise<void> {
    const { registry, membership, shells, log, onChange } = this.#deps;
    shells.clear().catch((err: unknown) => log.warn({ err }, "failed to remove an interrupted transfer"));
    this.#stack.use(await this.#tools.watch(onChange));
    for (const id of await this.#files.list()) this.#volumeOf(id);
    const wakeAll = (): void => this.#wake(registry.state.volumes.keys(), this.#volumes.keys());
    this.#stack.use(
      registry.watch(["volumes"], (changes) =>
        changes === null ? wakeAll() : this.#wake(changes.map(({ id }) => id)),
      ),
    );
    this.#stack.use(registry.watch(["cluster"], wakeAll));
    this.#stack.use(
      membership.onChange((peer) => {
        if (this.#volumes.size > 0 && this.#downtimes.downMs(peer) !== null) this.#watching.wake();
      }),
    );
    this.#watching.start();
    wakeAll();
  }

  get report(): VolumesReport {
    const reports = [...this.#volumes.values()].flatMap(({ report }) => report ?? []);
    const { whyMissing } = this.#tools;
    return {
      ...(whyMissing !== null && { whyNoReplicas: whyMissing }),
      reports: reports.slice(0, VOLUME_REPORTS_MAX),
    };
  }

  /** Has a container's volumes served, and wakes its instance once they are. Throws if one cannot be. */
  attach(instance: Pick<Instance, "uuid" | "mounts" | "disks">): Attachment {
    const { state } = this.#deps.registry;
    const [awaited] = this.#require(volumesOf(state, instance));
    if (awaited !== undefined) return { waitsFor: labelOf(state, awaited) };
    const deviceOf = (volume: Volume | undefined): string => this.#volumeOf(volume?.id ?? "").path.name;
    const own = ownVolumesOf(state, instance.uuid).flatMap((volume) => {
      const path = instance.disks.find(({ uuid }) => uuid === volume.of?.disk)?.mount;
      return path === undefined ? [] : { device: deviceOf(volume), path, isOwn: true };
    });
    const named = namedMountsIn(instance.mounts).map(
      ({ volume, read_only: isReadOnly = false, ...place }) => ({
        ...place,
        device: deviceOf(volumeNamed(state, volume)),
        isOwn: false,
        isReadOnly,
      }),
    );
    return { mounts: [...own, ...named] };
  }

  /** Starts an import or an export of one of this host's volumes, and returns the connection for its session. */
  transfer(id: string, kind: VolumeTransferKind): Duplex {
    const { registry, transport } = this.#deps;
    const volume = registry.state.volumes.get(id);
    const refusal = (reason: string) =>
      new AppError("change_refused", { what: "transfer the volume", reason });
    if (volume?.host !== transport.self) throw refusal("it has moved to another host");
    const { reconciler, path } = this.#volumeOf(id);
    if (reconciler.owned.mode === "plain" && path.setup === null)
      throw refusal("its instance has run since before the upgrade; restart it first");
    return this.#transfers.open(id, kind, {
      attach: () => this.#deviceOf(volume),
      holdUsers: (signal) => this.#holdUsers([volume], signal),
      whyWithdrawn: () => {
        const term = registry.state.volumes.get(id)?.term;
        const { isLeaving, isSuspended } = this.#constraintsOf(volume);
        if (term === undefined || isSuspended) return "the volume is being deleted or restored";
        return isLeaving || term !== volume.term ? "the volume is moving to another host" : null;
      },
    });
  }

  /** Returns a volume's directory on this host, which only the agent can read. */
  directoryOf(id: string): string {
    return this.#files.directoryOf(id);
  }

  /** Returns the file of a volume that this host owns. Rejects unless it has all the volume's data. */
  async fileOf(volume: Volume): Promise<string> {
    const isWhole = !volume.awaitsBackup && (await this.#files.inspect(volume)).state === "whole";
    if (!isWhole) throw new Error("its file on this host is lost or damaged");
    return this.#files.diskOf(volume).path;
  }

  isMounted({ id }: Volume): boolean {
    return this.#volumes.get(id)?.path.isMounted() === true;
  }

  /** Runs `work` while a volume's file system is frozen, and returns for how many milliseconds it was. */
  async whileFrozen(
    volume: Volume,
    limits: Pick<PauseOptions, "seconds" | "signal">,
    work: () => Promise<void>,
  ): Promise<number> {
    const { clock, shells } = this.#deps;
    const device = await untilServed(clock, () => this.#deviceOf(volume), limits.signal);
    let pausedMs = 0;
    // Users come and go, and the freeze needs a mount that outlasts it.
    await shells.run(
      [{ device, path: MOUNT_PATH, isOwn: true, isReadOnly: true }],
      async (_start, freeze) => {
        using pause = await freeze(limits);
        await work();
        pausedMs = await pause.finish(() => Promise.resolve());
      },
    );
    return pausedMs;
  }

  /** Makes a file in a named volume's directory its content, while its users are stopped. The former file is retained. */
  async replace(volume: Volume, file: string, signal: AbortSignal): Promise<void> {
    const [{ registry, storage }, { id, host }] = [this.#deps, volume];
    const { path } = this.#files.diskOf(volume);
    // A user that is added from now on waits for the volume.
    using _marked = this.#markSuspended(id);
    using _held = await this.#holdUsers([volume], signal);
    using _suspended = await this.suspend(id, signal);
    if ((await WorkloadPath.entry(path).stat()) !== null)
      await retire(storage.local, { uuid: id, installed: registry.state.index }, [path], []);
    await rename(file, path);
    await this.#files.sync(volume);
    await new WorkloadPath(this.directoryOf(id)).syncDirectory();
    await commit(registry, { type: "volume.made", id, host });
  }

  /**
   * Leaves a named volume or an instance's own volumes alone until the result is disposed, and has their replicas
   * rebuilt. Their users must be stopped.
   */
  async suspend(uuid: string, signal: AbortSignal): Promise<Disposable> {
    const { registry, clock } = this.#deps;
    using stack = new DisposableStack();
    stack.use(this.#markSuspended(uuid));
    const named = registry.state.volumes.get(uuid);
    for (const { id } of named === undefined ? ownVolumesOf(registry.state, uuid) : [named]) {
      const { reconciler, path } = this.#volumeOf(id);
      while (!(await reconciler.runExclusive(() => Promise.resolve(path.setup === null))))
        await clock.sleep(STOP_POLL_MS, signal);
      await reconciler.runExclusive(async () => {
        await reconciler.owned.resyncs.cancel();
        const volume = registry.state.volumes.get(id);
        if (volume?.host !== this.#deps.transport.self)
          throw new Error("the volume has moved to another host");
        const to = volume.replica?.host;
        // Without a replica, this proves that no other host can take the volume over.
        await commit(
          registry,
          to === undefined
            ? { type: "volume.behind", ...seenOf(volume) }
            : { type: "volume.mirror", ...seenOf(volume), to },
        );
        await this.#files.forget(volume);
      });
    }
    return stack.move();
  }

  /** Leaves the volumes served. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stack.dispose();
    await this.#transfers[Symbol.asyncDispose]();
    await Promise.all([...this.#volumes.values()].map((one) => one[Symbol.asyncDispose]()));
  }

  /** Has volumes served, and returns those that are not yet. Throws if one cannot be. */
  #require(volumes: readonly Volume[]): Volume[] {
    const awaited = volumes.filter(({ id }) => {
      const { reconciler, isReady } = this.#volumeOf(id);
      reconciler.owned.request();
      if (!isReady) reconciler.wake();
      return !isReady;
    });
    for (const volume of awaited) {
      const { failure } = this.#volumeOf(volume.id).reconciler;
      if (failure?.isDelay === false)
        throw new Error(
          `the volume ${labelOf(this.#deps.registry.state, volume)} cannot be used: ${failure.why}`,
        );
    }
    return awaited;
  }

  /** Has a volume served, and returns its device once it is. */
  #deviceOf(volume: Volume): string | null {
    return this.#require([volume]).length === 0 ? this.#volumeOf(volume.id).path.name : null;
  }

  #markSuspended(uuid: string): Disposable {
    const mark = { uuid };
    this.#suspended.add(mark);
    return {
      [Symbol.dispose]: () => {
        this.#suspended.delete(mark);
        this.#wake([uuid]);
      },
    };
  }

  #constraintsOf({ id, of, awaitsBackup }: Volume): Constraints {
    return {
      isLeaving: this.#handovers.isLeaving(id),
      isSuspended:
        awaitsBackup ??
        this.#deps.registry.state.instances.get(of?.instance ?? "")?.deleting ??
        this.#suspended.values().some(({ uuid }) => uuid === (of?.instance ?? id)),
    };
  }

  #wake(...lists: readonly Iterable<string>[]): void {
    const { registry, transport } = this.#deps;
    for (const id of lists.flatMap((list) => [...list])) {
      const { host, replica } = registry.state.volumes.get(id) ?? {};
      // A member could have written anything to the registry, so only a plain UUID may become a directory name.
      if (this.#volumes.has(id) || ([host, replica?.host].includes(transport.self) && isPlainUuid(id)))
        this.#volumeOf(id).reconciler.wake();
    }
    if (this.#volumes.size > 0) this.#watching.wake();
  }

  #portsOf(ids: readonly string[]): number[] {
    return ids.flatMap((id) => {
      const setup = this.#volumes.get(id)?.path.setup;
      return setup?.mode === "replica" ? [setup.port] : [];
    });
  }

  async #holdUsers(volumes: readonly Volume[], signal: AbortSignal): Promise<Disposable> {
    const { registry, users } = this.#deps;
    using held = new DisposableStack();
    const uuids = new Set(volumes.flatMap((one) => usersOf(registry.state, one).map(({ uuid }) => uuid)));
    const holds = [...uuids].map(async (uuid) => held.use(await users.hold(uuid, signal)));
    for (const hold of await Promise.allSettled(holds)) if (hold.status === "rejected") throw hold.reason;
    return held.move();
  }

  #replicaHostOf(volume: Volume): MemberId | null {
    const { registry, membership } = this.#deps;
    const set = volumeSetOf(registry.state, volume);
    const failing = new Set(
      set.volumes.flatMap(({ id }) => this.#volumes.get(id)?.reconciler.owned.resyncs.failingHosts ?? []),
    );
    const downMs = (peer: MemberId): number => this.#downtimes.downMs(peer) ?? 0;
    const found = replicaHostOf({ registry: registry.state, membership }, set, { downMs, failing });
    return "peer" in found ? found.peer : null;
  }

  #volumeOf(id: string): LocalVolume {
    const known = this.#volumes.get(id);
    if (known !== undefined) return known;
    const { registry, transport, users, onChange } = this.#deps;
    const uuidsOf = (volume: Volume): string[] => usersOf(registry.state, volume).map(({ uuid }) => uuid);
    const created: LocalVolume = new LocalVolume(
      {
        ...this.#deps,
        self: transport.self,
        file: this.#files,
        link: meshReplicaLink(transport, this.#files),
        canReplicate: () => this.#tools.whyMissing === null,
        isUp: (peer) => this.#downtimes.downMs(peer) === null,
        replicaHostOf: (volume) => this.#replicaHostOf(volume),
        constraintsOf: (volume) => this.#constraintsOf(volume),
        hasRunningUser: async (volume) =>
          (await Promise.all(uuidsOf(volume).map((uuid) => users.isRunning(uuid)))).includes(true),
        killUsers: async (volume) => {
          await Promise.allSettled(uuidsOf(volume).map((uuid) => users.kill(uuid)));
        },
        holdUsers: (volume, signal) => this.#holdUsers([volume], signal),
        wakeUsers: (volume) => uuidsOf(volume).forEach((uuid) => users.wake(uuid)),
        onChange,
        onGone: () => {
          if (this.#volumes.get(id) === created) this.#volumes.delete(id);
          void created[Symbol.asyncDispose]();
          // The volume may have been assigned to this host again in the meantime.
          this.#wake([id]);
          onChange();
        },
      },
      id,
      this.#tag,
    );
    this.#volumes.set(id, created);
    if (!this.#stack.disposed) created.reconciler.start();
    return created;
  }
}
