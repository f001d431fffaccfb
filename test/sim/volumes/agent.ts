import type { ReplicaStore } from "#agent/instances/replication/secondary.ts";
import { Handovers } from "#agent/instances/volumes/handovers.ts";
import { HostDowntimes } from "#agent/instances/volumes/host-downtimes.ts";
import { Takeovers } from "#agent/instances/volumes/takeovers.ts";
import { VolumeReconciler } from "#agent/instances/volumes/volume-reconciler.ts";
import { serveVolumeReplicas } from "#agent/instances/volumes/volume-replicas.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { HostView } from "#agent/ports/membership.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import { replicaHostOf } from "#shared/instances/volumes/replica-host.ts";
import { volumeSetOf } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { DataPathModel, FilesModel } from "./data-path.ts";
import { USER, type Machine } from "./machine.ts";
import { AgentProcess } from "./process.ts";
import { linkOf } from "./replica-link.ts";
import type { World } from "./world.ts";
import type { OwnerFault } from "#shared/model/volume-reports.ts";

const WATCH_MS = { busy: 250, idle: 2000 };
/** The kernel closes a replica's connection after this much silence; see serve-replica.pl. */
const CONNECTION_MS = 4000;
const USER_RETRY_MS = 3000;
const STOP_TIMEOUT_MS = 10_000;

interface Local {
  readonly reconciler: VolumeReconciler;
  readonly path: DataPathModel;
}

/** Wires the real decisions to the models, as agent/instances/volumes/host-volumes.ts does, and runs their one user. */
export class Agent {
  readonly process: AgentProcess;
  readonly files: FilesModel;
  readonly replicas: ReplicaStore;
  readonly sessions = new Map<string, object>();
  onResume!: Parameters<FileTransport["onRequest"]>[1];
  readonly #volumes = new Map<string, Local>();
  /** What owners have last reported, by `HOST ID`. */
  readonly #gossipedFaults = new Map<string, OwnerFault | undefined>();
  readonly #membership: { view(peer: string): HostView };
  readonly #downtimes: HostDowntimes;
  readonly #handovers: Handovers;
  readonly #watching: Loop;
  #holds = 0;

  constructor(world: World, machine: Machine, state: RegistryState) {
    const { peer: self } = machine;
    const process = (this.process = new AgentProcess(world, machine, state, (before) => this.#wake(before)));
    const files = (this.files = new FilesModel(process));
    this.#membership = { view: (peer) => world.viewOf(self, peer) };
    const deps = { registry: process, self, clock: process.clock, log: world.logOf(self) };
    this.#downtimes = new HostDowntimes({ ...deps, membership: this.#membership });
    const common = {
      ...deps,
      reconcilerOf: (id: string) => this.#volumeOf(id).reconciler,
      downMs: (peer: string) => this.#downtimes.downMs(peer),
    };
    this.#handovers = new Handovers({ ...common, holdUsers: (_volume, signal) => this.#holdUser(signal) });
    const withoutTimers = {
      downMs: (peer: string) => (world.viewOf(self, peer).liveness === "alive" ? null : Infinity),
      silenceOf: () => Promise.resolve(null),
    };
    const takeovers = new Takeovers({
      ...common,
      file: files,
      faultOf: ({ id, host }) =>
        common.downMs(host) === null ? this.#gossipedFaults.get(`${host} ${id}`) : undefined,
      silenceOf: (ids) => Promise.resolve(this.#silenceOf(ids)),
      ...(!world.hasTimers && withoutTimers),
    });
    const onRequest: FileTransport["onRequest"] = (_method, handler) => void (this.onResume = handler);
    this.replicas = serveVolumeReplicas({
      ...common,
      files,
      transport: { self, onRequest } as FileTransport,
      ports: { allocate: () => Promise.resolve(1), release: () => {} },
    });
    const watch = async (signal: AbortSignal): Promise<number> => {
      this.#handovers.update(signal);
      return (await takeovers.update()) ? WATCH_MS.busy : WATCH_MS.idle;
    };
    this.#watching = new Loop(deps, watch, {
      retryMs: WATCH_MS.busy,
      onError: (err) => deps.log.debug({ err }, ""),
    });
  }

  start(): void {
    for (const id of this.process.machine.files.keys()) this.#volumeOf(id);
    this.#watching.start();
    const tick = (): void => {
      this.#reconcileUser();
      this.process.life.after(USER_RETRY_MS, tick);
    };
    tick();
    this.#wake();
  }

  onLiveness(peer: string): void {
    if (this.#downtimes.downMs(peer) !== null || !this.process.world.hasTimers) this.#watching.wake();
  }

  #wake(before?: RegistryState): void {
    const { state, machine } = this.process;
    for (const volume of state.volumes.values()) {
      const isHere =
        this.#volumes.has(volume.id) || [volume.host, volume.replica?.host].includes(machine.peer);
      if (isHere && before?.volumes.get(volume.id) !== volume) this.#volumeOf(volume.id).reconciler.wake();
    }
    this.#watching.wake();
    if (before?.instances.get(USER) !== state.instances.get(USER)) this.#reconcileUser();
  }

  /** Starts or stops the container, as the instance's reconciler does. */
  #reconcileUser({ wakes } = { wakes: true }): void {
    const { state, machine, world } = this.process;
    const { host, wanted: desired } = state.instances.get(USER) ?? {};
    if (host !== machine.peer || desired !== "up" || this.#holds > 0) machine.isUserRunning = false;
    else if (!machine.isUserRunning) {
      const awaited = world.ids.filter((id) => !this.#isReady(id));
      for (const id of world.ids) this.#volumeOf(id).reconciler.owned.request();
      if (wakes) for (const id of awaited) this.#volumeOf(id).reconciler.wake();
      machine.isUserRunning = awaited.length === 0;
      if (machine.isUserRunning) world.onUserStart(machine.peer);
    }
  }

  #gossip(id: string, fault: OwnerFault | undefined): void {
    const { world, machine } = this.process;
    const key = `${machine.peer} ${id}`;
    for (const [peer, other] of world.agents)
      if (other.#gossipedFaults.get(key) !== fault && world.viewOf(peer, machine.peer).liveness === "alive")
        other.process.life.after(world.lagMs(), () => other.#gossipedFaults.set(key, fault));
  }

  #isReady(id: string): boolean {
    const { reconciler, path } = this.#volumeOf(id);
    const isServed = path.setup !== null && path.setup.mode !== "replica" && path.isAlive();
    return isServed && !this.#handovers.isLeaving(id) && !reconciler.owned.isStopping;
  }

  async #holdUser(signal: AbortSignal): Promise<Disposable> {
    const { machine } = this.process;
    using held = new DisposableStack();
    this.#holds += 1;
    held.defer(() => {
      this.#holds -= 1;
      this.#reconcileUser();
    });
    await this.process.step("hold the user");
    machine.isUserRunning = false;
    const isUnmounted = (): boolean => machine.services.values().every(({ write }) => write === null);
    await this.process.until(isUnmounted, STOP_TIMEOUT_MS, signal);
    return held.move();
  }

  #silenceOf(ids: readonly string[]): number | null {
    const nowMs = this.process.clock.monotonicMs();
    const services = ids.flatMap((id) => this.process.machine.services.get(id) ?? []);
    const silentMs = Math.min(...services.map(({ silentSinceMs }) => nowMs - (silentSinceMs ?? nowMs)));
    return silentMs < CONNECTION_MS ? silentMs : null;
  }

  #replicaHostOf(volume: Volume): string | null {
    const { state: registry } = this.process;
    const set = volumeSetOf(registry, volume);
    const failing = new Set(
      set.volumes.flatMap(({ id }) => this.#volumes.get(id)?.reconciler.owned.resyncs.failingHosts ?? []),
    );
    const downMs = (peer: string): number => this.#downtimes.downMs(peer) ?? 0;
    const found = replicaHostOf({ registry, membership: this.#membership }, set, { downMs, failing });
    return "peer" in found ? found.peer : null;
  }

  #volumeOf(id: string): Local {
    const known = this.#volumes.get(id);
    if (known !== undefined) return known;
    const { process } = this;
    const { world, machine, clock } = process;
    const path = new DataPathModel(process, id);
    const reconciler: VolumeReconciler = new VolumeReconciler(
      {
        registry: process,
        self: machine.peer,
        clock,
        log: world.logOf(`${machine.peer} ${id}`),
        path,
        file: this.files,
        link: linkOf(this),
        newKey: () => world.newKey(),
        canReplicate: () => true,
        isUp: (peer) => this.#downtimes.downMs(peer) === null,
        replicaHostOf: (volume) => this.#replicaHostOf(volume),
        constraintsOf: () => ({ isLeaving: this.#handovers.isLeaving(id), isSuspended: false }),
        hasRunningUser: () => Promise.resolve(machine.isUserRunning),
        killUsers: () => process.step("kill the user").then(() => void (machine.isUserRunning = false)),
        removeCopy: () => this.files.remove(id),
        onStep: ({ isGone }) => {
          this.#gossip(id, reconciler.fault);
          if (!machine.isUserRunning && path.setup !== null) this.#reconcileUser({ wakes: false });
          if (!isGone) return;
          this.#volumes.delete(id);
          void reconciler[Symbol.asyncDispose]();
          const { host, replica } = process.state.volumes.get(id) ?? {};
          if ([host, replica?.host].includes(machine.peer)) this.#volumeOf(id);
        },
      },
      id,
    );
    this.#volumes.set(id, { reconciler, path });
    reconciler.start();
    return { reconciler, path };
  }
}
