import type { SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { applyEntry, type LogEntry } from "#shared/registry/apply-entry.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { covers, FailoverHost, type FakeDatabase, type Vclock } from "./host.ts";

export const TICK_MS = 50;
const CONTROLLER_EVERY_MS = 200;
const NODES = ["a", "b", "c"];
const HOSTS = 5;

/**
 * Simulates a replicated log, five hosts (three with a database), occasional partitions, and clients that write to any
 * writable database. Consensus is assumed correct: only a leader with a quorum commits entries.
 */
export class FailoverSimulation {
  readonly prng: Prng;
  readonly hasBackups: boolean;
  readonly hosts: readonly FailoverHost[];
  readonly counts = new Map<string, number>();
  readonly violations: string[] = [];
  /** Committed commands and the resulting primary records, for debugging failures. */
  readonly trace: string[] = [];
  /** Acknowledged writes that must survive. Reset when a primary is lost, since they may not have replicated. */
  acknowledged: Vclock = new Map();
  isLagging = false;
  nowMs = 0;
  leader: FailoverHost;
  #committed: RegistryState;
  readonly #log: LogEntry[] = [];
  readonly #first: number;
  #term = 1;
  /** Time of the next run requested by the controllers. */
  #nextRunMs = Infinity;
  #events: { readonly atMs: number; readonly run: () => void }[] = [];
  /** Deposed leaders that still act as leader, and until when. */
  #deposed = new Map<FailoverHost, number>();
  #side = new Map<FailoverHost, number>();
  #dead = new Map<FailoverHost, number>();
  #suspected = new Map<FailoverHost, number>();

  /** The latest backup: one database's data at an earlier time. */
  backup: Vclock = new Map();
  #restores = 0;

  /** @param level Registry rules level. Restoring backups requires level 3. */
  constructor(seed: number, level = 2) {
    this.prng = new Prng(seed);
    this.hasBackups = level > 2;
    this.#committed = withReplicaSet(NODES, { hosts: HOSTS, level }).state;
    this.#first = this.#committed.index + 1;
    const copy = encodeState(this.#committed);
    this.hosts = Array.from(
      { length: HOSTS },
      (_, i) => new FailoverHost(this, `peer-${i + 1}`, NODES[i] ?? null, decodeState(copy)),
    );
    this.leader = this.hosts[this.prng.below(HOSTS)] as FailoverHost;
    this.leader.led.term = this.#term;
  }

  get master(): Primary | undefined {
    return this.#committed.masters.get(SET);
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  later(ms: number, run: () => void): void {
    this.#events.push({ atMs: this.nowMs + ms, run });
  }

  async tick(): Promise<void> {
    this.nowMs += TICK_MS;
    const due = this.#events.filter(({ atMs }) => atMs <= this.nowMs);
    this.#events = this.#events.filter(({ atMs }) => atMs > this.nowMs);
    for (const { run } of due) run();
    this.#elect();
    for (const host of this.hosts) this.#follow(host);
    if (this.nowMs % CONTROLLER_EVERY_MS === 0 || this.nowMs >= this.#nextRunMs) this.#lead();
    if (!this.isLagging) this.#replicate();
    for (const host of this.hosts) if (this.prng.chance(0.5)) host.reconcile();
    // Drain pending promise callbacks before time advances.
    for (let i = 0; i < 10; i += 1) await Promise.resolve();
    this.#write();
  }

  cut(): void {
    for (const host of this.hosts) this.#side.set(host, this.prng.below(2));
  }

  /** Pauses database replication for `ms`. */
  lag(ms: number): void {
    this.isLagging = true;
    this.later(ms, () => {
      this.isLagging = false;
    });
  }

  /** Freezes the agent and makes the leader consider its host dead at once. The database keeps running on its lease. */
  freezeAgent(host: FailoverHost, ms: number): void {
    host.frozenUntilMs = this.nowMs + ms;
    this.#suspected.set(host, this.nowMs + ms);
  }

  /** Backs up a random database. */
  backUp(): void {
    const { database } = this.prng.pick(this.hosts);
    if (database?.isRunning === true && this.#isCurrent(database)) this.backup = new Map(database.data);
  }

  /** Restores the replica set from the backup, discarding all later writes. */
  restore(): void {
    const [node = ""] = this.prng.shuffle([...NODES]);
    this.#restores += 1;
    const job = this.#restores;
    if (this.operate({ type: "master.restore", replicaset: SET, node, job })) {
      this.acknowledged = new Map(this.backup);
    }
  }

  primaryFor(host: FailoverHost, node: string): FakeDatabase | null {
    const primary = this.hostOf(node);
    const database = primary?.database ?? null;
    if (primary === undefined || database === null || !this.#canReach(host, primary)) return null;
    return database.takesWrites(primary.nowMs()) ? database : null;
  }

  #isCurrent({ generation }: FakeDatabase): boolean {
    return generation >= (this.master?.restore?.index ?? 0);
  }

  hostOf(node: string | null | undefined): FailoverHost | undefined {
    return this.hosts.find(({ database }) => database?.node === node);
  }

  heal(): void {
    this.#side.clear();
    this.isLagging = false;
    for (const host of this.hosts) {
      host.frozenUntilMs = 0;
      if (!host.isUp) host.start();
    }
  }

  /** Commits an operator's command immediately if there is a quorum. Returns whether it succeeded. */
  operate(command: Command): boolean {
    return this.#hasMajority(this.leader) && this.#append(command, {}).result?.ok === true;
  }

  submit<C extends Command>(from: FailoverHost, command: C, options: SubmitOptions): Promise<Submitted<C>> {
    // Occasionally delay a command beyond its sender's timeout.
    const onWayMs = this.prng.chance(0.05) ? this.prng.below(6000) : this.prng.below(100);
    return new Promise((resolve, reject) => {
      const lost = (): void => reject(new AppError("quorum_lost", { leader: null, missing: [] }));
      this.later(onWayMs, () => {
        if (!this.#hasMajority(this.leader) || !this.#canReach(from, this.leader))
          return this.later(2000, lost);
        const { result } = this.#append(command, options);
        this.later(this.prng.below(300), () => resolve({ index: 0, result } as Submitted<C>));
      });
    });
  }

  barrier(from: FailoverHost, done: () => void): void {
    this.later(this.prng.below(150), () => {
      if (!this.#hasMajority(this.leader) || !this.#canReach(from, this.leader)) return;
      this.leader.led.askedMs.set(from.peer, this.leader.nowMs());
      const { index } = this.#committed;
      const poll = (): void => {
        if (from.isActive() && from.state.index >= index) done();
        else this.later(TICK_MS, poll);
      };
      this.later(this.prng.chance(0.05) ? this.prng.below(4000) : this.prng.below(150), poll);
    });
  }

  ask(from: FailoverHost, peer: string): Promise<readonly EngineStatus[]> {
    const to = this.hosts.find((host) => host.peer === peer) as FailoverHost;
    return new Promise((resolve, reject) => {
      this.later(this.prng.below(200), () => {
        if (!this.#canReach(from, to) || !to.isActive())
          return this.later(4000, () => reject(new AppError("peer_timeout", { peer })));
        const engines = to.engines();
        this.later(this.prng.below(200), () => resolve(engines));
      });
    });
  }

  promoted(host: FailoverHost, { former, position, restore }: Primary): void {
    const { database } = host;
    if (database === null) return;
    this.count("promoted");
    this.trace.push(`${this.nowMs}: ${database.node} begins with ${database.position()}`);
    if (former !== null && former !== database.node && position !== null) this.count("switched");
    if (database.generation < (restore?.index ?? 0))
      this.violations.push(`${this.nowMs}: ${database.node} begins with former data`);
    // The host may not have applied a newer restore yet.
    if (!this.#isCurrent(database)) return;
    if (covers(database.data, this.acknowledged)) return;
    this.violations.push(`${this.nowMs}: ${database.node} begins without acknowledged writes`);
  }

  /** Clears the acknowledged writes, since a lost primary may hold writes that never replicated. */
  allowWriteLoss(): void {
    this.acknowledged = new Map();
  }

  #append(command: Command, { expect }: Pick<SubmitOptions, "expect">): ReturnType<typeof applyEntry> {
    const index = this.#committed.index + 1;
    const envelope = {
      v: expect === undefined ? 1 : 2,
      origin: `command-${index}`,
      session: 1,
      seq: 1,
      ack: 1,
    };
    const data = JSON.stringify({ ...envelope, by: "agent", at: this.nowMs, expect, command });
    const entry: LogEntry = { index, term: this.#term, kind: "command", data };
    const isReleased = this.master?.released === true;
    const applied = applyEntry(this.#committed, entry);
    this.#log.push(entry);
    const outcome = applied.result?.ok === true ? this.master : applied.result?.refusal.kind;
    this.trace.push(`${this.nowMs}: ${JSON.stringify(command)} ${JSON.stringify(outcome)}`);
    if (applied.result?.ok === true && command.type.startsWith("master.")) this.count(command.type);
    if (applied.result?.ok === true && command.type === "master.grant" && !isReleased) {
      this.count("after a lease");
      this.allowWriteLoss();
    }
    return applied;
  }

  #canReach(a: FailoverHost, b: FailoverHost): boolean {
    return a.isUp && b.isUp && (this.#side.get(a) ?? 0) === (this.#side.get(b) ?? 0);
  }

  #hasMajority(host: FailoverHost): boolean {
    return (
      host.isActive() &&
      this.hosts.filter((other) => other.isActive() && this.#canReach(host, other)).length > HOSTS / 2
    );
  }

  /** Replaces a leader that has lost its quorum. The deposed leader keeps acting as leader for a while. */
  #elect(): void {
    if (this.#hasMajority(this.leader) && !this.prng.chance(0.0005)) return;
    const able = this.hosts.filter((host) => host !== this.leader && this.#hasMajority(host));
    if (able.length === 0 || !this.prng.chance(0.05)) return;
    this.#deposed.set(this.leader, this.nowMs + this.prng.below(3000));
    this.leader = this.prng.pick(able);
    this.#deposed.delete(this.leader);
    this.#catchUp(this.leader);
    this.#term += 1;
    this.leader.led = { term: this.#term, sinceMs: this.leader.nowMs(), askedMs: new Map() };
    this.count("elected");
  }

  #follow(host: FailoverHost): void {
    const receivesLog =
      host === this.leader
        ? host.isUp
        : host.isActive() && this.#canReach(host, this.leader) && this.prng.chance(0.5);
    if (!receivesLog) return;
    this.#catchUp(host);
    // Heartbeats from the new leader make a deposed leader step down, even without new entries.
    if (host !== this.leader && this.#deposed.delete(host)) host.controller.reset();
  }

  #catchUp(host: FailoverHost): void {
    while (host.state.index < this.#committed.index) {
      const entry = this.#log[host.state.index + 1 - this.#first] as LogEntry;
      applyEntry(host.state, entry);
    }
  }

  #lead(): void {
    this.#nextRunMs = Infinity;
    for (const [host, untilMs] of this.#deposed) {
      if (host.isUp && this.nowMs < untilMs) continue;
      host.controller.reset();
      this.#deposed.delete(host);
    }
    for (const host of [this.leader, ...this.#deposed.keys()]) {
      if (!host.isActive()) continue;
      host.controller.run({
        state: host.state,
        nowMs: host.nowMs(),
        alive: this.#aliveFor(host),
        term: host.led.term,
        lastBarrierMs: (peer) => host.askedMs(peer),
        runAgain: (inMs) => {
          this.#nextRunMs = Math.min(this.#nextRunMs, this.nowMs + inMs);
        },
      });
    }
  }

  /** Returns the hosts that SWIM would report alive, with failures usually detected a few seconds late. */
  #aliveFor(leader: FailoverHost): Set<string> {
    for (const host of this.hosts) {
      const isResponsive = host === leader || (this.#canReach(leader, host) && host.isActive());
      if (isResponsive) this.#dead.delete(host);
      else if (!this.#dead.has(host)) this.#dead.set(host, this.nowMs + 2000 + this.prng.below(3000));
    }
    const isDead = (host: FailoverHost) =>
      host !== leader &&
      (this.nowMs >= (this.#dead.get(host) ?? Infinity) || this.nowMs < (this.#suspected.get(host) ?? 0));
    return new Set(this.hosts.filter((host) => !isDead(host)).map(({ peer }) => peer));
  }

  /** Returns the databases that the host's database currently replicates from. */
  sourcesOf(to: FailoverHost): readonly FakeDatabase[] {
    return this.hosts.flatMap((from) => {
      const [own, other] = [to.database, from.database];
      const isLinked = own?.isRunning === true && other?.isRunning === true && this.#canReach(to, from);
      return isLinked && own.generation === other.generation ? [other] : [];
    });
  }

  /** Randomly replicates writes, in order, between all connected databases. */
  #replicate(): void {
    for (const to of this.hosts) {
      for (const from of this.sourcesOf(to)) {
        if (to.database === null || !this.prng.chance(0.3)) continue;
        for (const [node, writes] of from.data) {
          to.database.data.set(node, Math.max(writes, to.database.data.get(node) ?? 0));
        }
      }
    }
  }

  #write(): void {
    const open = this.hosts.filter((host) => host.isUp && host.database?.takesWrites(host.nowMs()));
    if (open.length > 1) {
      this.violations.push(
        `${this.nowMs}: ${open.map(({ database }) => database?.node).join(" and ")} take writes`,
      );
    }
    for (const { database } of open) {
      if (database === null || !this.prng.chance(0.7)) continue;
      const writes = (database.data.get(database.node) ?? 0) + 1;
      database.data.set(database.node, writes);
      if (this.#isCurrent(database)) this.acknowledged.set(database.node, writes);
    }
  }
}
