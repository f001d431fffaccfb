import type { Message, VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import { Prng } from "#shared/lib/prng.ts";

import { SimDisk } from "./disk.ts";
import { NO_FAULTS, type Faults, randomFaults } from "./faults.ts";
import { type NodeContext, SimNode } from "./node.ts";
import { ConsensusOracle, assertInvariant } from "./oracle.ts";

/** Duration of fault injection in simulation time units. A Raft tick is about five units. */
const CHAOS_UNITS = 3500;
const RECOVERY_UNITS = 4000;

/** Simulates a Raft cluster of 3–7 members in one process. The same seed reproduces every message. */
export class ConsensusSimulation implements NodeContext {
  readonly prng: Prng;
  readonly oracle: ConsensusOracle;
  readonly first: VoterConfig;
  /** Event counts, used to check the simulation's coverage. */
  readonly counts: Map<string, number>;
  readonly #nodes: SimNode[];
  readonly appendBytesMax: number;
  readonly #blocked = new Set<string>();
  readonly #events: (() => void)[][] = [];
  #faults: Faults;
  #now = 0;
  #commands = 0;

  constructor(seed: number, counts: Map<string, number>) {
    this.prng = new Prng(seed);
    this.counts = counts;
    this.#faults = randomFaults(this.prng);
    this.appendBytesMax = this.prng.pick([1, 200, 1_000_000]);
    const ids = Array.from({ length: this.prng.pick([3, 3, 4, 5, 5, 6, 7]) }, (_, i) => `n${i + 1}`);
    const voters = ids.slice(0, this.prng.pick([1, 3, Math.min(5, ids.length)]));
    this.first = {
      voters,
      outgoing: [],
      learners: ids.slice(voters.length, voters.length + this.prng.below(2)),
    };
    const machine = { index: 1, chain: 7 };
    this.oracle = new ConsensusOracle(machine);
    const snapshot = { meta: { index: 1, term: 1, config: this.first }, machine };
    this.#nodes = ids.map((id) => {
      const isInitialVoter = voters.includes(id);
      const hardState = isInitialVoter
        ? { term: 1, vote: null, commit: 1 }
        : { term: 0, vote: null, commit: 0 };
      return new SimNode(
        id,
        new SimDisk({ hardState, entries: [], snapshot: isInitialVoter ? snapshot : null }),
        this,
      );
    });
  }

  /** Injects faults, heals them, and asserts that the cluster recovers without data loss. */
  run(): void {
    for (const node of this.#nodes) node.start();
    this.#scheduleFaults();
    this.#clients();
    this.#advance(CHAOS_UNITS, () => false);
    this.#heal();
    this.#recover();
    this.oracle.acknowledgedAreKept();
  }

  // ---- Interface used by the simulated nodes

  after(delay: number, run: () => void): void {
    const due = this.#now + Math.max(1, delay);
    (this.#events[due] ??= []).push(run);
  }

  disk(id: string): SimDisk["durable"] {
    return this.#node(id).disk.durable;
  }

  now(): number {
    return this.#now;
  }

  saveDelay(): number {
    return this.prng.chance(this.#faults.slowDisk) ? this.prng.between(1, 30) : this.prng.below(3);
  }

  crashChance(): number {
    return this.#faults.crashAtStep;
  }

  tickDelay(): number {
    return this.prng.between(...this.#faults.tick);
  }

  timeoutJitter(): number {
    return this.prng.next() * this.#faults.jitter;
  }

  crashed(node: SimNode): void {
    this.after(this.prng.between(1, this.#faults.downMax), () => {
      if (node.core === null) node.start();
    });
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  send(message: Message): void {
    this.#transmit(message.from, message.to, () => {
      const to = this.#node(message.to);
      to.receive(message);
      if (message.type === "snapshot" && (to.core?.status().commit ?? 0) < message.meta.index) {
        this.#fetchSnapshot(to, this.#node(message.from));
      }
    });
  }

  // ---- Simulated network

  #transmit(from: string, to: string, deliver: () => void): void {
    const { loss, duplication, delayMax, straggle } = this.#faults;
    if (this.#blocked.has(`${from}>${to}`) || this.prng.chance(loss)) return;
    const copies = this.prng.chance(duplication) ? 2 : 1;
    for (let i = 0; i < copies; i += 1) {
      const delay = this.prng.between(1, delayMax) + (this.prng.chance(straggle) ? this.prng.below(400) : 0);
      this.after(delay, deliver);
    }
  }

  #node(id: string): SimNode {
    const node = this.#nodes.find((candidate) => candidate.id === id);
    if (node === undefined) throw new Error(`no node ${id}`);
    return node;
  }

  /** Transfers a snapshot's body separately from Raft messages, as the consensus interface specifies. */
  #fetchSnapshot(to: SimNode, from: SimNode): void {
    this.#transmit(to.id, from.id, () => {
      const snapshot = from.core === null ? null : from.disk.durable.snapshot;
      if (snapshot === null) return;
      this.#transmit(from.id, to.id, () => to.install(snapshot.meta, snapshot.machine));
    });
  }

  /** Pulls committed entries from a random peer, as agents do when the leader does not replicate to them. */
  #pull(to: SimNode): void {
    const from = this.prng.pick(this.#nodes);
    const status = to.core?.status();
    if (status === undefined || from === to) return;
    const known = status.commit;
    // Usually pull from the next uncommitted index. Sometimes use an earlier one, or one where the logs may diverge.
    const want = this.prng.pick([
      known + 1,
      known + 1,
      known + 1,
      Math.max(1, known - 2),
      status.lastIndex + 1,
    ]);
    this.#transmit(to.id, from.id, () => {
      if (from.core === null) return;
      const { commit } = from.core.status();
      const entries = from.core.committedFrom(want, this.#faults.pullBytes);
      if (entries === null) this.#fetchSnapshot(to, from);
      else this.#transmit(from.id, to.id, () => to.feed(entries, commit));
    });
  }

  // ---- Faults and client load

  #every(mean: () => number, act: () => void): void {
    const pause = mean();
    const next = Number.isFinite(pause) ? this.prng.between(1, 2 * pause) : 500;
    this.after(next, () => {
      if (Number.isFinite(mean())) act();
      this.#every(mean, act);
    });
  }

  #scheduleFaults(): void {
    this.#every(
      () => this.#faults.betweenPartitions,
      () => this.#partition(),
    );
    this.#every(
      () => this.#faults.betweenCrashes,
      () => this.#victim().crash(),
    );
    this.#every(
      () => this.#faults.betweenFreezes,
      () => this.#victim().freeze(this.#now + this.prng.between(10, 150)),
    );
    this.#every(
      () => this.#faults.betweenConfigChanges,
      () => this.#changeConfig(),
    );
    this.#every(
      () => this.#faults.betweenTransfers,
      () => this.#transfer(),
    );
    this.#every(
      () => this.#faults.betweenCompactions,
      () => this.prng.pick(this.#nodes).compact(this.prng.below(9)),
    );
    for (const node of this.#nodes)
      this.#every(
        () => this.#faults.betweenPulls,
        () => this.#pull(node),
      );
  }

  /** Picks a fault's target, biased toward leaders because their failure is the riskiest. */
  #victim(): SimNode {
    const leaders = this.#nodes.filter(({ core }) => core?.status().role === "leader");
    return this.prng.pick(leaders.length > 0 && this.prng.chance(0.5) ? leaders : this.#nodes);
  }

  /** Replaces the network partition with a one-way or symmetric one, or heals it. */
  #partition(): void {
    this.#blocked.clear();
    const kind = this.prng.below(4);
    if (kind === 0) return;
    const victim = this.#victim();
    const { voters = [], outgoing = [] } = victim.core?.status().config ?? {};
    // Partition between old and new voters during a configuration change, or else at random.
    const cut = new Set(
      outgoing.length > 0 && this.prng.chance(0.5)
        ? this.#nodes.filter(({ id }) => voters.includes(id))
        : [victim, ...this.prng.shuffle(this.#nodes).slice(0, this.prng.below(3))],
    );
    for (const a of this.#nodes) {
      for (const b of this.#nodes) {
        const isolated = cut.has(a) !== cut.has(b);
        const blocked = kind === 1 ? isolated : kind === 2 ? cut.has(a) && isolated : this.prng.chance(0.3);
        if (blocked) this.#blocked.add(`${a.id}>${b.id}`);
      }
    }
    this.count("partitions");
  }

  #changeConfig(): void {
    const ids = this.prng.shuffle(this.#nodes.map(({ id }) => id));
    const voters = ids.slice(0, this.prng.between(1, Math.min(5, ids.length)));
    const learners = ids.slice(voters.length, voters.length + this.prng.below(3));
    // Half of the configuration changes affect one voter, and the rest are arbitrary.
    const small = this.prng.chance(0.5);
    for (const node of this.#nodes) {
      node.changeConfig((current) => (small ? oneVoterChanged(current, ids[0] ?? "") : { voters, learners }));
    }
  }

  #transfer(): void {
    const to = this.prng.pick(this.#nodes).id;
    for (const node of this.#nodes) node.transferTo(to);
  }

  #clients(): void {
    this.#every(
      () => 15,
      () => {
        for (const node of this.prng.shuffle(this.#nodes)) {
          if (node.core?.status().role === "leader") this.#write(node);
        }
      },
    );
    this.#every(
      () => 20,
      () => {
        for (const node of this.#nodes) node.read(`r${(this.#commands += 1)}`);
      },
    );
  }

  #write(node: SimNode): void {
    node.propose(Array.from({ length: this.prng.between(1, 4) }, () => `c${(this.#commands += 1)}`));
  }

  // ---- Virtual time

  #advance(units: number, done: () => boolean): void {
    for (const end = this.#now + units; this.#now < end && !done();) {
      this.#now += 1;
      for (const run of this.#events[this.#now] ?? []) run();
      this.#events[this.#now] = [];
    }
  }

  #heal(): void {
    this.#faults = NO_FAULTS;
    this.#blocked.clear();
    for (const node of this.#nodes) if (node.core === null) node.start();
  }

  /** Asserts liveness: a leader is elected, a write commits, any joint configuration ends, and all members catch up. */
  #recover(): void {
    const before = this.oracle.lastApplied;
    const caughtUp = (): boolean => {
      return (
        this.oracle.lastAcknowledged > before &&
        this.#nodes.every(({ machine, core }) => {
          return machine.index >= before && core?.status().config.outgoing.length === 0;
        })
      );
    };
    this.#advance(RECOVERY_UNITS, () => this.#now % 10 === 0 && caughtUp());
    const view = this.#nodes.map(({ id, core }) => {
      const { role, term, commit, lastIndex, config } = core?.status() ?? {};
      return `${id} ${role} term ${term} commit ${commit} last ${lastIndex} ${JSON.stringify(config)}`;
    });
    assertInvariant(caughtUp(), `the healed cluster does not come back:\n${view.join("\n")}`);
  }
}

function oneVoterChanged(
  config: VoterConfig,
  member: string,
): { voters: string[]; learners: readonly string[] } {
  const without = config.voters.filter((voter) => voter !== member);
  const voters = without.length === config.voters.length ? [...config.voters, member] : without;
  return { voters, learners: config.learners.filter((learner) => learner !== member) };
}
