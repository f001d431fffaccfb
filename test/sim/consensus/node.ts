import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import type { Entry, Message, SnapshotMeta, VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import type { Consensus, Ready } from "#shared/cluster/consensus/raft-interface.ts";
import type { Prng } from "#shared/lib/prng.ts";

import {
  type StateMachine,
  type SimDisk,
  appendWrite,
  compactWrite,
  resetWrite,
  snapshotWrite,
} from "./disk.ts";
import { type ConsensusOracle, assertInvariant } from "./oracle.ts";

/** Minimum election timeout in ticks. */
const ELECTION_TICKS = 6;
const HEARTBEAT_TICKS = 1;

/** The parts of the simulation that a Raft node depends on. */
export interface NodeContext {
  readonly prng: Prng;
  readonly oracle: ConsensusOracle;
  readonly first: VoterConfig;
  /** Approximate size limit of one append message. */
  readonly appendBytesMax: number;
  now(): number;
  /** Returns the simulation time units until the next tick. */
  tickDelay(): number;
  /** The random part of an election timeout, in [0, 1). */
  timeoutJitter(): number;
  /** Returns the current disk write latency in simulation time units. */
  saveDelay(): number;
  /** Probability of a crash at each step of processing a Raft `Ready` batch. */
  crashChance(): number;
  after(delay: number, run: () => void): void;
  send(message: Message): void;
  crashed(node: SimNode): void;
  disk(id: string): SimDisk["durable"];
  count(what: string): void;
}

interface ConfigTarget {
  readonly voters: readonly string[];
  readonly learners: readonly string[];
}

interface PendingReady {
  readonly ready: Ready;
  readonly core: Consensus;
  readonly start: number;
}

/**
 * A simulated member: the real Raft core, a simulated disk, and a driver that follows the order required by `Ready`.
 * Crashes and other events can occur between any two driver steps.
 */
export class SimNode {
  readonly id: string;
  readonly disk: SimDisk;
  /** Null while the node is down. */
  core: Consensus | null = null;
  machine: StateMachine = { index: 0, chain: 0 };
  /** Number of times the node has started. */
  starts = 0;
  readonly #sim: NodeContext;
  #busy = false;
  #frozenUntil = 0;
  #commit = 0;
  #term = 0;
  /** Bodies of fetched snapshots that wait to be installed. */
  readonly #bodies = new Map<SnapshotMeta, StateMachine>();
  readonly #proposed = new Map<number, number>();
  readonly #reads = new Map<string, number>();

  constructor(id: string, disk: SimDisk, sim: NodeContext) {
    this.id = id;
    this.disk = disk;
    this.#sim = sim;
  }

  start(): void {
    const { machine, ...start } = this.disk.load();
    this.machine = machine;
    this.starts += 1;
    this.#busy = false;
    this.#commit = 0;
    this.#term = 0;
    const options = {
      id: this.id,
      electionTicks: ELECTION_TICKS,
      heartbeatTicks: HEARTBEAT_TICKS,
      random: () => this.#sim.timeoutJitter(),
      appendBytesMax: this.#sim.appendBytesMax,
    };
    this.core = new RaftCore(options, start);
    this.#tickLater(this.starts);
    this.wake();
  }

  crash(): void {
    if (this.core === null) return;
    this.core = null;
    this.#frozenUntil = 0;
    this.#bodies.clear();
    this.#proposed.clear();
    this.#reads.clear();
    this.disk.crash(this.#sim.prng);
    this.#sim.count("crashes");
    this.#sim.crashed(this);
  }

  /** Schedules the next tick with this node's own clock drift. */
  #tickLater(start: number): void {
    this.#whenAwake(this.#sim.tickDelay(), start, () => {
      this.#tick();
      this.wake();
      this.#tickLater(start);
    });
  }

  /** Ticks the core and asserts that a tick declared idle has no effect, since the real driver skips such ticks. */
  #tick(): void {
    const { core } = this;
    if (core === null) return;
    const rests = core.idleTicks() > 0 && !core.hasReady();
    const before = rests ? JSON.stringify(core.status()) : "";
    core.tick();
    if (rests && (core.hasReady() || JSON.stringify(core.status()) !== before)) {
      throw new Error(`${this.id}: a tick brought something, and the core had said that it would not`);
    }
  }

  /** Suspends the node until the given time, like SIGSTOP. The missed ticks are not replayed. */
  freeze(until: number): void {
    this.#frozenUntil = until;
    this.#sim.count("freezes");
  }

  /** Runs a callback after `delay`, deferring it while the node is frozen and dropping it after a crash. */
  #whenAwake(delay: number, start: number, run: () => void): void {
    this.#sim.after(delay, () => {
      if (this.core === null || this.starts !== start) return;
      const rest = this.#frozenUntil - this.#sim.now();
      if (rest > 0) this.#whenAwake(rest + this.#sim.prng.below(5), start, run);
      else run();
    });
  }

  /** Delivers an external event to the Raft core once the node is not frozen. Drops it if the node is down. */
  #deliver(act: (core: Consensus) => void): void {
    const { core } = this;
    if (core === null) return;
    if (this.#frozenUntil > this.#sim.now()) {
      this.#whenAwake(1, this.starts, () => this.#deliver(act));
      return;
    }
    act(core);
    this.wake();
  }

  receive(message: Message): void {
    this.#deliver((core) => core.step(message));
  }

  propose(texts: readonly string[]): void {
    this.#deliver((core) => {
      const result = core.propose(texts);
      if (result.ok) texts.forEach((_, i) => this.#proposed.set(result.index + i, result.term));
    });
  }

  read(context: string): void {
    this.#deliver((core) => {
      const visible = this.#sim.oracle.lastApplied;
      if (core.readIndex(context)) this.#reads.set(context, visible);
    });
  }

  changeConfig(target: (current: VoterConfig) => ConfigTarget): void {
    this.#deliver((core) => {
      if (core.changeConfig(target(core.status().config)).ok) this.#sim.count("configuration changes");
    });
  }

  transferTo(member: string): void {
    this.#deliver((core) => {
      if (core.transferTo(member)) this.#sim.count("transfers");
    });
  }

  feed(entries: readonly Entry[], commit: number): void {
    this.#deliver((core) => {
      if (core.feed(entries, commit) === "taken") this.#sim.count("feeds taken");
      this.#checkInvariants(core, true);
    });
  }

  install(meta: SnapshotMeta, machine: StateMachine): void {
    this.#deliver((core) => {
      if (core.installSnapshot(meta)) {
        this.#bodies.set(meta, machine);
        this.#sim.count("snapshots installed");
      }
      this.#checkInvariants(core, true);
    });
  }

  /** Snapshots the applied state and compacts the log, keeping `tail` applied entries. */
  compact(tail: number): void {
    const { core, machine } = this;
    if (core === null || machine.index !== core.status().applied) return;
    const term = core.termAt(machine.index);
    const config = core.appliedConfig();
    const taken = this.disk.durable.snapshot?.meta.index ?? 0;
    if (term === null || machine.index <= taken || config.voters.length === 0) return;
    this.#sim.oracle.snapshot(this.id, machine, term, config, this.#sim.first);
    const meta: SnapshotMeta = { index: machine.index, term, config };
    const upTo = Math.max(0, machine.index - tail);
    this.disk.write(snapshotWrite(meta, machine), true);
    core.compact(meta, upTo);
    this.disk.write(compactWrite(upTo), false);
    this.#sim.count("snapshots taken");
  }

  /** Starts processing the next `Ready` batch unless one is already in progress. */
  wake(): void {
    const { core } = this;
    if (core === null) return;
    this.#checkInvariants(core, false);
    if (this.#busy || !core.hasReady()) return;
    this.#busy = true;
    const ready = core.ready();
    for (const message of ready.sendNow) this.#send(message);
    const pending = { ready, core, start: this.starts };
    if (this.#maybeCrash(() => this.#save(ready))) return;
    this.#later(pending, this.#sim.saveDelay(), () => this.#saved(pending));
  }

  #later({ start }: PendingReady, delay: number, run: () => void): void {
    if (delay === 0) run();
    else this.#whenAwake(delay, start, run);
  }

  /** Randomly crashes the node and returns whether it did. An in-flight write may or may not reach the disk. */
  #maybeCrash(underWay: (() => void) | null): boolean {
    const { prng } = this.#sim;
    if (!prng.chance(this.#sim.crashChance())) return false;
    if (underWay !== null && prng.chance(0.5)) underWay();
    this.crash();
    return true;
  }

  #save(ready: Ready): void {
    const { snapshot, hardState, truncateFrom, entries, mustSync } = ready;
    if (snapshot !== null) {
      const machine = this.#bodies.get(snapshot);
      assertInvariant(
        machine !== undefined && hardState !== null,
        "a snapshot to install was fetched, with a hard state",
      );
      if (machine === undefined || hardState === null) return;
      this.machine = machine;
      this.#bodies.delete(snapshot);
      this.disk.write(snapshotWrite(snapshot, machine), true);
      if (this.#maybeCrash(null)) return;
      this.disk.write(resetWrite(hardState), true);
    }
    assertInvariant(mustSync || (entries.length === 0 && truncateFrom === null), "entries are always synced");
    if (entries.length > 0 || truncateFrom !== null || hardState !== null) {
      this.disk.write(appendWrite(ready), mustSync);
    }
  }

  #saved(pending: PendingReady): void {
    const { ready, core } = pending;
    this.#save(ready);
    if (this.core === null) return;
    const before = (ready.entries[0]?.index ?? 0) - 1;
    this.#sim.oracle.wrote(this.id, ready.entries, this.#termOnDisk(before));
    if (this.#maybeCrash(null)) return;
    for (const message of ready.sendAfter) this.#send(message);
    if (this.#maybeCrash(null)) return;
    this.#later(pending, this.#sim.prng.below(3), () => this.#apply(ready, core));
  }

  #termOnDisk(index: number): number | null {
    const { entries, snapshot } = this.disk.durable;
    if (index === snapshot?.meta.index) return snapshot.meta.term;
    return entries.find((entry) => entry.index === index)?.term ?? null;
  }

  #apply(ready: Ready, core: Consensus): void {
    const { oracle } = this.#sim;
    const { term } = core.status();
    for (const entry of ready.committed) {
      this.machine = oracle.applied(this.id, this.machine, entry, term);
      if (this.#proposed.get(entry.index) === entry.term) {
        oracle.acknowledged(entry);
        this.#sim.count("writes acknowledged");
      }
      this.#proposed.delete(entry.index);
    }
    for (const { context, index } of ready.reads) {
      const visible = this.#reads.get(context);
      assertInvariant(visible !== undefined, `nobody asked for read ${context}`);
      this.#reads.delete(context);
      if (index === null) continue;
      oracle.read(this.id, index, visible ?? 0);
      this.#sim.count("reads answered");
    }
    core.advance(ready);
    this.#busy = false;
    this.wake();
  }

  #send(message: Message): void {
    this.#sim.oracle.sends(message, this.disk.durable);
    if (message.type === "append" || message.type === "heartbeat" || message.type === "snapshot") {
      this.#sim.oracle.leads(this.id, this.starts, message.term);
    }
    this.#sim.count(message.type);
    this.#sim.send(message);
  }

  /** Checks the core's invariants after an event. `adoptedCommit`: the commit index came from another member. */
  #checkInvariants(core: Consensus, adoptedCommit: boolean): void {
    const { oracle } = this.#sim;
    const { role, term, commit, lastIndex, applied, firstIndex, config } = core.status();
    assertInvariant(
      commit >= this.#commit,
      `${this.id} lowered its commit index from ${this.#commit} to ${commit}`,
    );
    assertInvariant(term >= this.#term, `${this.id} lowered its term from ${this.#term} to ${term}`);
    assertInvariant(
      applied <= commit && commit <= lastIndex,
      `${this.id} has applied ${applied} of ${commit} of ${lastIndex}`,
    );
    const committed = commit > this.#commit;
    this.#commit = commit;
    this.#term = term;
    if (role !== "leader") return;
    if (config.outgoing.length > 0) this.#sim.count("leader in a joint configuration");
    if (oracle.leads(this.id, this.starts, term)) {
      this.#sim.count("leaders");
      oracle.leaderHolds(this.id, term, firstIndex, (index) => core.termAt(index));
      // A sole voter sends no vote request for the oracle to count.
      if (config.voters.length + config.outgoing.length > 1) oracle.elected(this.id, term, config);
    } else if (committed && !adoptedCommit) {
      assertInvariant(core.termAt(commit) === term, `${this.id} counts copies of an entry of an older term`);
      oracle.commits(this.id, { index: commit, term }, config, (id) => this.#sim.disk(id));
    }
  }
}
