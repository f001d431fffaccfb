import { Masters } from "#agent/duties/masters.ts";
import type { RegistryStatus, SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Prng } from "#shared/lib/prng.ts";
import type { EngineStatus, Position } from "#shared/model/engines.ts";
import type { Command } from "#shared/registry/commands.ts";
import type { Master } from "#shared/registry/records/master.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import { SET } from "#test/support/replica-set.ts";

/** How long a database may need to reach the position before its agent gives up. Milliseconds. */
const PROMOTION_MS = 10_000;
const RENEW_EVERY_MS = 500;

/** What a host needs of the world around it. */
interface World {
  readonly prng: Prng;
  readonly nowMs: number;
  submit<C extends Command>(from: MastersHost, command: C, options: SubmitOptions): Promise<Submitted<C>>;
  /** Calls back once everything is applied here that was committed before the leader was asked. */
  barrier(from: MastersHost, done: () => void): void;
  ask(from: MastersHost, peer: string): Promise<readonly EngineStatus[]>;
  promoted(host: MastersHost, master: Master): void;
  /** What the backup has that is restored. */
  readonly backup: Vclock;
  /** The database of that node, if it takes writes and can be reached. */
  masterFor(host: MastersHost, node: string): FakeDatabase | null;
  sourcesOf(host: MastersHost): readonly FakeDatabase[];
}

/** How many writes of each database are here: in the order in which they were made, so the number says which. */
export type Vclock = Map<string, number>;

export function covers(has: Vclock, wanted: Vclock): boolean {
  return [...wanted].every(([node, writes]) => (has.get(node) ?? 0) >= writes);
}

/** A database that replicates and takes writes while its lease lasts, whatever its agent does. */
export class FakeDatabase {
  readonly node: string;
  readonly data: Vclock = new Map();
  /** To which restore of the set its data goes back; 0: to none. */
  generation = 0;
  isRunning = true;
  /** The mastership in which it was promoted; null: it is sealed. */
  promoted: number | null = null;
  /** By its host's clock. */
  leaseMs = -1;

  constructor(node: string) {
    this.node = node;
  }

  takesWrites(nowMs: number): boolean {
    return this.isRunning && this.promoted !== null && nowMs < this.leaseMs;
  }

  take(data: Vclock, generation: number): void {
    this.data.clear();
    for (const [node, writes] of data) this.data.set(node, writes);
    this.generation = generation;
  }

  position(): Position {
    return JSON.stringify(Object.fromEntries(this.data));
  }

  end(): void {
    this.isRunning = false;
    this.promoted = null;
  }
}

/** One host: a copy of the registry, maybe a database, and an agent that keeps to the protocol, written apart from the real one. */
export class MastersHost {
  readonly peer: string;
  readonly database: FakeDatabase | null;
  readonly duty: Masters;
  state: RegistryState;
  isUp = true;
  /** Its agent stands still until then; the database goes on. */
  heldUntilMs = 0;
  /** The term in which it leads, or did so last, since when, and who has asked it what is committed. By its own clock. */
  led = { term: 0, sinceMs: 0, askedMs: new Map<string, number>() };
  readonly #world: World;
  readonly #clockRate: number;
  #lastBarrierMs = -RENEW_EVERY_MS;
  #isSaying = false;
  /** The mastership that it has not taken up yet, and since when. */
  #waiting: { readonly master: Master; readonly sinceMs: number } | null = null;
  #served: number | null = null;

  constructor(world: World, peer: string, node: string | null, state: RegistryState) {
    this.#world = world;
    this.peer = peer;
    this.database = node === null ? null : new FakeDatabase(node);
    this.state = state;
    this.#clockRate = 1 + (world.prng.next() - 0.5) / 50;
    this.duty = new Masters({
      registry: {
        submit: (command, options) => world.submit(this, command, options),
        status: () => ({ quorum: true }) as RegistryStatus,
      },
      membership: { self: () => ({ score: 0, loopDelayMs: 0 }) },
      reports: { of: (peer) => world.ask(this, peer) },
      log: new RecordingLog(),
    });
  }

  /** Of the host, monotonic; a little faster or slower than others. */
  nowMs(): number {
    return this.#world.nowMs * this.#clockRate;
  }

  acts(): boolean {
    return this.isUp && this.#world.nowMs >= this.heldUntilMs;
  }

  engines(): readonly EngineStatus[] {
    if (this.database === null) return [];
    const { node: uuid, isRunning } = this.database;
    const takesWrites = this.database.takesWrites(this.nowMs());
    const generation = { replicaset: SET, index: this.database.generation };
    const replication = this.#world.sourcesOf(this).map(({ node }) => ({ uuid: node, lagS: 0, error: null }));
    const report = isRunning
      ? { position: this.database.position(), takesWrites, generation, replication }
      : null;
    return [{ uuid, applied: 1, error: null, report: report as EngineStatus["report"] }];
  }

  /** See DutyView.askedMs. */
  askedMs(peer: string): number {
    return peer === this.peer ? this.nowMs() : Math.max(this.led.sinceMs, this.led.askedMs.get(peer) ?? 0);
  }

  stop(): void {
    this.isUp = false;
    this.database?.end();
  }

  start(): void {
    this.isUp = true;
    this.#isSaying = false;
    this.#waiting = null;
    if (this.database !== null) this.database.isRunning = true;
  }

  /** One look of the agent at its database. */
  turn(): void {
    const { database } = this;
    if (database === null || !this.acts()) return;
    const master = this.state.masters.get(SET);
    if (master?.node === database.node) return this.#hold(master, database);
    database.promoted = null;
    if (master?.node === null && master.former === database.node && !master.released) {
      // Whoever comes next needs what this one was waiting for.
      const waited = this.#waiting?.master.position ?? null;
      this.#say(master, waited ?? (database.isRunning ? database.position() : null));
    } else {
      this.#waiting = null;
      this.#restore(master, database);
    }
  }

  /** Gives up data from before a restore: for the backup, or for what the one has that got it. */
  #restore(master: Master | undefined, database: FakeDatabase): void {
    if (master?.restore === undefined) return;
    const { restore, node } = master;
    if (database.generation >= restore.index || !database.isRunning) return;
    if (restore.awaited === true) {
      if (restore.node === database.node) database.take(this.#world.backup, restore.index);
    } else if (node !== null) {
      const source = this.#world.masterFor(this, node);
      if (source !== null) database.take(source.data, source.generation);
    }
  }

  #hold(master: Master, database: FakeDatabase): void {
    const { term } = master;
    const startMs = this.nowMs();
    if (database.promoted !== term && this.#waiting?.master.term !== term) {
      this.#waiting = { master, sinceMs: startMs };
    }
    if (startMs - this.#lastBarrierMs >= RENEW_EVERY_MS) {
      this.#lastBarrierMs = startMs;
      this.#world.barrier(this, () => {
        // The lease is for whom the registry names now, not when the barrier began.
        const now = this.state.masters.get(SET);
        if (now?.node !== database.node) return;
        database.leaseMs = Math.max(database.leaseMs, startMs + ENGINE_LEASE_MS);
      });
    }
    if (master.begun !== true)
      return this.#tell({ type: "master.serve", replicaset: SET, term, lease_ms: null });
    if (database.promoted === term) return;
    if (this.#served === term) return this.#say(master, null);
    if (!database.isRunning || startMs >= database.leaseMs) return;
    if (master.position === null || reaches(database, master.position)) {
      database.promoted = term;
      this.#served = term;
      this.#waiting = null;
      this.#world.promoted(this, master);
    } else if (startMs - (this.#waiting?.sinceMs ?? startMs) > PROMOTION_MS)
      this.#say(master, master.position);
  }

  #say({ term }: Master, position: Position | null): void {
    this.#tell({ type: "master.released", replicaset: SET, term, position });
  }

  #tell(command: Command): void {
    if (this.#isSaying) return;
    this.#isSaying = true;
    void this.#world
      .submit(this, command, { by: "agent" })
      .catch(() => undefined)
      .finally(() => {
        this.#isSaying = false;
      });
  }
}

function reaches({ data }: FakeDatabase, position: Position): boolean {
  return covers(data, new Map(Object.entries(JSON.parse(position) as Record<string, number>)));
}
