import type { Fault, Setup } from "#agent/instances/volumes/copy-interface.ts";
import { ProcessLifetime } from "#test/sim/cluster/process-lifetime.ts";
import type { World } from "./world.ts";

// A host without its agent: the files of its copies, the processes that serve them, and the container that uses them.
// See agent/privileged/volumes/.

/** The UUID of the container. */
export const USER = "i-1";
export const BLOCK_MIB = 16;
/** See heartbeat.pl. */
const SILENCE_MS = 8000;
const RETRY_MS = 1000;

/** A copy's file. Each block holds the number of the write that it has from, or 0. */
export class CopyModel {
  /** What a read returns. */
  cache: number[] = [];
  /** What a power cut leaves. */
  disk: number[] = [];
  isFormatted = false;
  /** See `WriterHistory`. */
  unfinished: number | undefined;

  grow(size: number): void {
    for (const blocks of [this.cache, this.disk]) while (blocks.length < size / BLOCK_MIB) blocks.push(0);
  }

  sync(): void {
    this.disk = [...this.cache];
  }

  writeThrough(block: number, value: number): void {
    this.cache[block] = this.disk[block] = value;
  }
}

/** One run of qemu-storage-daemon. */
interface Daemon {
  readonly setup: Setup;
  isExported: boolean;
  bitmap: Set<number> | null;
  readonly failedMs: Record<Fault, number>;
}

interface Write {
  readonly block: number;
  readonly value: number;
  readonly isFlushed: boolean;
  /** The daemon that it was last sent to, and the copies that it has yet to reach there. Null while a pause holds it. */
  sent: { readonly daemon: Daemon; left: Fault[] } | null;
}

export const newDaemon = (setup: Setup, isExported = true): Daemon => ({
  setup,
  isExported,
  bitmap: null,
  failedMs: { own: -Infinity, replica: -Infinity },
});

/** The processes that serve one copy. */
export interface Service {
  readonly id: string;
  readonly file: CopyModel;
  /** Numbers the times that any host began to serve the volume. */
  readonly run: number;
  daemon: Daemon;
  /** A daemon that starts once the stalled processes continue. */
  next: Daemon | null;
  isPaused: boolean;
  write: Write | null;
  /** Since when an owner's heartbeat has failed, or a replica has received none. */
  silentSinceMs: number | null;
  /** The latest write that a replica has received. */
  received: number;
}

export class Machine {
  readonly peer: string;
  readonly files = new Map<string, CopyModel>();
  readonly services = new Map<string, Service>();
  /** What each volume's `started.json` says. */
  readonly started = new Map<string, Setup>();
  /** Runs the daemons. */
  life: ProcessLifetime;
  isDiskFailing = false;
  areStartsFailing = false;
  isUserRunning = false;
  readonly #world: World;

  constructor(world: World, peer: string) {
    [this.#world, this.peer] = [world, peer];
    this.life = this.#boot();
  }

  get isRunning(): boolean {
    return this.life.alive && !this.life.frozen;
  }

  cutPower(): void {
    for (const service of this.services.values()) this.kill(service);
    this.life.end();
    this.started.clear();
    for (const file of this.files.values()) {
      file.cache = file.cache.map((value, i) => (this.#world.prng.chance(0.3) ? value : (file.disk[i] ?? 0)));
      file.sync();
    }
  }

  powerOn(): void {
    if (!this.life.alive) this.life = this.#boot();
  }

  start(id: string, file: CopyModel, setup: Setup): Service {
    const { oracle, state } = this.#world;
    const isCurrent = state.volumes.get(id)?.host === this.peer;
    const run = setup.mode === "replica" ? 0 : oracle.serves(id, this.peer, file.cache, isCurrent);
    const idle = { next: null, isPaused: false, write: null, silentSinceMs: null, received: 0 };
    const service = { id, file, run, daemon: newDaemon(setup), ...idle };
    this.services.set(id, service);
    this.#world.refresh();
    return service;
  }

  /** Ends a service, and the container that has it mounted. */
  kill(service: Service): void {
    if (this.services.get(service.id) !== service) return;
    this.#world.trace(`${this.peer} ends the ${service.daemon.setup.mode} service of ${service.id}`);
    this.#deliverLate(service);
    this.services.delete(service.id);
    if (service.daemon.setup.mode !== "replica") this.isUserRunning = false;
    this.#world.refresh();
  }

  replaceDaemon(service: Service, daemon: Daemon): void {
    service.next = daemon;
    this.life.enter(() => {
      if (service.next !== daemon) return;
      this.#deliverLate(service);
      [service.daemon, service.next, service.silentSinceMs] = [daemon, null, null];
      this.#world.refresh();
    });
  }

  /** Has the container read a block of a volume, and write it. */
  useVolume(): void {
    const { prng, oracle, ids } = this.#world;
    const service = this.services.get(prng.pick(ids));
    if (!this.isUserRunning || !this.isRunning || service?.write !== null) return;
    const block = prng.below(service.daemon.setup.size / BLOCK_MIB);
    oracle.reads(service, block, service.file.cache[block]);
    const write = { block, value: oracle.nextWrite(), isFlushed: prng.chance(0.7), sent: null };
    service.write = write;
    this.#advance(service, write);
  }

  /** Notes which heartbeats succeed, after anything that can change that. */
  refresh(): void {
    const { schedule, hasTimers } = this.#world;
    for (const service of this.services.values()) {
      const { daemon } = service;
      if (daemon.setup.mode !== "mirrored" && daemon.setup.mode !== "replica") continue;
      const isHeard = this.isRunning && this.#otherEndOf(service.id, daemon)?.machine.isRunning === true;
      if (isHeard) service.silentSinceMs = null;
      if (isHeard || service.silentSinceMs !== null) continue;
      const sinceMs = (service.silentSinceMs = schedule.nowMs);
      if (daemon.setup.mode === "mirrored" && hasTimers)
        this.life.after(SILENCE_MS, () => service.silentSinceMs === sinceMs && this.kill(service));
    }
  }

  #boot(): ProcessLifetime {
    return new ProcessLifetime({ schedule: this.#world.schedule, mayDie: () => false });
  }

  /** Returns the service on a reachable host that has the same key. */
  #otherEndOf(id: string, { setup }: Daemon): { machine: Machine; service: Service } | undefined {
    for (const machine of this.#world.machines) {
      const service = machine.services.get(id);
      if (machine === this || service === undefined || !this.#world.reaches(this.peer, machine.peer))
        continue;
      const theirs = service.daemon.setup;
      if ("key" in setup && "key" in theirs && setup.key === theirs.key) return { machine, service };
    }
    return undefined;
  }

  /** Takes a write one step further. nbdkit repeats it from the start if it fails, or the daemon is replaced. */
  #advance(service: Service, write: Write): void {
    const { prng, oracle, schedule } = this.#world;
    if (this.services.get(service.id) !== service) return;
    const again = (ms: number): void => this.life.after(ms, () => this.#advance(service, write));
    if (write.sent === null && service.isPaused) return again(20);
    const { daemon, file } = service;
    const copies = (): Fault[] =>
      daemon.setup.mode === "mirrored" ? prng.shuffle(["own", "replica"]) : ["own"];
    if (write.sent?.daemon !== daemon) write.sent = { daemon, left: copies() };
    if (!daemon.isExported) return again(RETRY_MS);
    const [copy] = write.sent.left;
    if (copy === undefined) {
      if (write.isFlushed) file.sync();
      service.write = null;
      return oracle.completes(service, write);
    }
    const outcome = copy === "own" ? this.#writeOwn(service, write) : this.#send(service.id, daemon, write);
    if (outcome === "done") write.sent.left.shift();
    if (outcome === "failed") [daemon.failedMs[copy], write.sent.left] = [schedule.nowMs, copies()];
    again(outcome === "done" ? prng.between(1, 15) : RETRY_MS);
  }

  #writeOwn({ file, daemon }: Service, { block, value }: Write): "done" | "failed" {
    if (this.isDiskFailing || block >= file.cache.length) return "failed";
    file.cache[block] = value;
    daemon.bitmap?.add(block);
    return "done";
  }

  #send(id: string, daemon: Daemon, { block, value }: Write): "done" | "failed" | "hangs" {
    const { machine, service } = this.#otherEndOf(id, daemon) ?? {};
    if (service === undefined || machine?.isRunning !== true) return "hangs";
    if (machine.isDiskFailing || block >= service.file.cache.length || value < service.received)
      return "failed";
    service.received = value;
    service.file.writeThrough(block, value);
    return "done";
  }

  /** A write that a daemon has sent may arrive after its end. */
  #deliverLate({ id, write, daemon }: Service): void {
    const { schedule, prng } = this.#world;
    if (write?.sent?.left.includes("replica") === true)
      schedule.after(prng.pick([3, 30, 300, 3000]), () => this.#send(id, daemon, write));
  }
}
