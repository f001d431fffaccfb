import { PrimaryController } from "#agent/controllers/primary-election.ts";
import type { RegistryStatus, SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Prng } from "#shared/lib/prng.ts";
import type { EngineStatus, Position } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET } from "#test/support/fleet/replica-set-builder.ts";

/** Time allowed for a database to reach the promotion position before its agent gives up. */
const PROMOTION_MS = 10_000;
const RENEW_EVERY_MS = 500;

/** The parts of the simulation that a host depends on. */
interface HostContext {
  readonly prng: Prng;
  readonly nowMs: number;
  submit<C extends Command>(from: FailoverHost, command: C, options: SubmitOptions): Promise<Submitted<C>>;
  /** Read barrier: calls `done` once the host has applied everything committed before it queried the leader. */
  barrier(from: FailoverHost, done: () => void): void;
  ask(from: FailoverHost, peer: string): Promise<readonly EngineStatus[]>;
  promoted(host: FailoverHost, primary: Primary): void;
  /** Contents of the backup being restored. */
  readonly backup: Vclock;
  /** Returns the node's database if it accepts writes and is reachable, else null. */
  primaryFor(host: FailoverHost, node: string): FakeDatabase | null;
  sourcesOf(host: FailoverHost): readonly FakeDatabase[];
}

/** Vector clock: the number of writes held from each database. Writes are ordered, so the count identifies them. */
export type Vclock = Map<string, number>;

export function covers(has: Vclock, required: Vclock): boolean {
  return [...required].every(([node, writes]) => (has.get(node) ?? 0) >= writes);
}

/** Fake database that replicates and accepts writes until its lease expires, independently of its agent. */
export class FakeDatabase {
  readonly node: string;
  readonly data: Vclock = new Map();
  /** Log index of the restore that this database's data descends from, or 0 if there is none. */
  generation = 0;
  isRunning = true;
  /** Primary term in which the database was promoted, or null while it is read-only. */
  promoted: number | null = null;
  /** Lease expiry on the host's clock. */
  leaseMs = -1;

  constructor(node: string) {
    this.node = node;
  }

  takesWrites(nowMs: number): boolean {
    return this.isRunning && this.promoted !== null && nowMs < this.leaseMs;
  }

  replaceData(data: Vclock, generation: number): void {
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

/**
 * A simulated host with a registry copy, an optional database, and an independent implementation of the agent's
 * failover protocol.
 */
export class FailoverHost {
  readonly peer: string;
  readonly database: FakeDatabase | null;
  readonly controller: PrimaryController;
  state: RegistryState;
  isUp = true;
  /** The agent is frozen until this time. Its database keeps running. */
  frozenUntilMs = 0;
  /** The host's latest term as leader, its start time, and each peer's last read barrier, on the host's clock. */
  led = { term: 0, sinceMs: 0, askedMs: new Map<string, number>() };
  readonly #sim: HostContext;
  readonly #clockRate: number;
  #lastBarrierMs = -RENEW_EVERY_MS;
  #isSubmitting = false;
  /** A granted primary role for which the database is not yet promoted, and when the wait started. */
  #waiting: { readonly master: Primary; readonly sinceMs: number } | null = null;
  #served: number | null = null;

  constructor(sim: HostContext, peer: string, node: string | null, state: RegistryState) {
    this.#sim = sim;
    this.peer = peer;
    this.database = node === null ? null : new FakeDatabase(node);
    this.state = state;
    this.#clockRate = 1 + (sim.prng.next() - 0.5) / 50;
    this.controller = new PrimaryController({
      registry: {
        submit: (command, options) => sim.submit(this, command, options),
        status: () => ({ quorum: true }) as RegistryStatus,
      },
      membership: { self: () => ({ score: 0, loopDelayMs: 0 }) },
      reports: { of: (peer) => sim.ask(this, peer) },
      log: new RecordingLog(),
    });
  }

  /** Returns the host's monotonic time, which drifts slightly from that of other hosts. */
  nowMs(): number {
    return this.#sim.nowMs * this.#clockRate;
  }

  isActive(): boolean {
    return this.isUp && this.#sim.nowMs >= this.frozenUntilMs;
  }

  engines(): readonly EngineStatus[] {
    if (this.database === null) return [];
    const { node: uuid, isRunning } = this.database;
    const takesWrites = this.database.takesWrites(this.nowMs());
    const generation = { replicaset: SET, index: this.database.generation };
    const replication = this.#sim.sourcesOf(this).map(({ node }) => ({ uuid: node, lagS: 0, error: null }));
    const report = isRunning
      ? { position: this.database.position(), takesWrites, generation, replication }
      : null;
    return [{ uuid, applied: 1, error: null, report: report as EngineStatus["report"] }];
  }

  /** Returns when the peer last requested a read barrier. See `ControllerView.askedMs`. */
  askedMs(peer: string): number {
    return peer === this.peer ? this.nowMs() : Math.max(this.led.sinceMs, this.led.askedMs.get(peer) ?? 0);
  }

  stop(): void {
    this.isUp = false;
    this.database?.end();
  }

  start(): void {
    this.isUp = true;
    this.#isSubmitting = false;
    this.#waiting = null;
    if (this.database !== null) this.database.isRunning = true;
  }

  /** Runs one reconcile iteration of the agent for its database. */
  reconcile(): void {
    const { database } = this;
    if (database === null || !this.isActive()) return;
    const primary = this.state.masters.get(SET);
    if (primary?.node === database.node) return this.#serveAsPrimary(primary, database);
    database.promoted = null;
    if (primary?.node === null && primary.former === database.node && !primary.released) {
      // The next primary must reach the position that this node was still waiting for.
      const waited = this.#waiting?.master.position ?? null;
      this.#reportReleased(primary, waited ?? (database.isRunning ? database.position() : null));
    } else {
      this.#waiting = null;
      this.#restore(primary, database);
    }
  }

  /** Replaces pre-restore data with the backup, or with the data of the restored primary. */
  #restore(primary: Primary | undefined, database: FakeDatabase): void {
    if (primary?.restore === undefined) return;
    const { restore, node } = primary;
    if (database.generation >= restore.index || !database.isRunning) return;
    if (restore.awaited === true) {
      if (restore.node === database.node) database.replaceData(this.#sim.backup, restore.index);
    } else if (node !== null) {
      const source = this.#sim.primaryFor(this, node);
      if (source !== null) database.replaceData(source.data, source.generation);
    }
  }

  #serveAsPrimary(master: Primary, database: FakeDatabase): void {
    const { term } = master;
    const startMs = this.nowMs();
    if (database.promoted !== term && this.#waiting?.master.term !== term) {
      this.#waiting = { master, sinceMs: startMs };
    }
    if (startMs - this.#lastBarrierMs >= RENEW_EVERY_MS) {
      this.#lastBarrierMs = startMs;
      this.#sim.barrier(this, () => {
        // Renew the lease only if the registry still names this node as primary after the barrier.
        const now = this.state.masters.get(SET);
        if (now?.node !== database.node) return;
        database.leaseMs = Math.max(database.leaseMs, startMs + ENGINE_LEASE_MS);
      });
    }
    if (master.begun !== true)
      return this.#submit({ type: "master.serve", replicaset: SET, term, lease_ms: null });
    if (database.promoted === term) return;
    if (this.#served === term) return this.#reportReleased(master, null);
    if (!database.isRunning || startMs >= database.leaseMs) return;
    if (master.position === null || reaches(database, master.position)) {
      database.promoted = term;
      this.#served = term;
      this.#waiting = null;
      this.#sim.promoted(this, master);
    } else if (startMs - (this.#waiting?.sinceMs ?? startMs) > PROMOTION_MS)
      this.#reportReleased(master, master.position);
  }

  #reportReleased({ term }: Primary, position: Position | null): void {
    this.#submit({ type: "master.released", replicaset: SET, term, position });
  }

  #submit(command: Command): void {
    if (this.#isSubmitting) return;
    this.#isSubmitting = true;
    void this.#sim
      .submit(this, command, { by: "agent" })
      .catch(() => undefined)
      .finally(() => {
        this.#isSubmitting = false;
      });
  }
}

function reaches({ data }: FakeDatabase, position: Position): boolean {
  return covers(data, new Map(Object.entries(JSON.parse(position) as Record<string, number>)));
}
