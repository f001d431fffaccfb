import type { Command } from "#shared/registry/command-catalog.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { SET } from "#test/support/fleet/replica-set-builder.ts";
import type { Agent } from "./agent.ts";
import type { Cluster } from "./cluster.ts";
import type { EngineProcess, Write } from "./models/engine-model.ts";
import { WORK_DIR, type Machine } from "./models/machine.ts";
import { PostgresGuard } from "./models/postgres-guard.ts";
import { AOF_NAME, DUMP_NAME } from "./models/redis-persistence.ts";

/** An election must consider a replica that has been running and reachable for this long. */
const AVAILABLE_MS = 1500;
/** Uninterrupted replication delivers a write within this time. */
const DELIVERY_MS = 100;
/** After a new data file, a full disk or a missed term, a restarted Redis cannot determine which writes of this last period it has. */
const UNCERTAIN_MS = 1000;
/** A replica that an unreadable sync has emptied gets its data back within this time, if its agent runs. */
const RELOAD_MS = 10_000;

/** A primary may give up its role this long after its port has opened again. */
const BLOCKED_MS = 10_000;

/** A database's true data at the time of a status request. */
export interface Testimony {
  readonly machine: Machine;
  readonly engine: EngineProcess;
  readonly data: readonly Write[];
  readonly askedMs: number;
}

function isDamaged(engine: EngineProcess): boolean {
  return engine instanceof PostgresGuard && engine.directory?.isDamaged === true;
}

/**
 * Checks what the manual promises, from the true state of the databases:
 *
 * - No two databases accept writes at once, and one that cannot is not elected again and again. The exception is one
 *   that has outlived its lease. What that acknowledges counts for `safe`, and may be lost in `fast`.
 * - A primary with a newer data format leaves the other replicas their data.
 * - `safe` loses no acknowledged write.
 * - `fast` loses none in a switchover, and in a failover none that an eligible replica has which is available or has reported.
 *   A replica whose port is blocked, or was a moment ago, is not eligible. Nor is one that waits for its resync.
 */
export class Oracle {
  readonly violations: string[] = [];
  /** The acknowledged writes whose loss has not been excused, and when each was acknowledged. */
  readonly acknowledged = new Map<Write, number>();
  readonly #cluster: Cluster;
  readonly #isSafe: boolean;
  /** The times at which the size of some data file lost its meaning. */
  readonly #uncertainMs: number[] = [];
  /** The last primary that each machine's agent saw accepting writes. */
  readonly #seenWriters = new Map<Machine, EngineProcess | null>();
  /** The machines whose agents had missed the term of the last acknowledged write, and so could not record it. */
  #unaware: readonly Machine[] = [];
  readonly #dataFiles = new Set<unknown>([undefined]);
  readonly #startedMs = new Map<EngineProcess | null, number>();
  readonly #availableSinceMs = new Map<Machine, number>();
  /** When each machine's database was last loading, and when it last had its data or no agent to reload it. */
  readonly #loadingMs = new Map<Machine, number>();
  readonly #intactMs = new Map<Machine, number>();
  /** When a firewall last dropped traffic to each machine's database. */
  readonly #blockedMs = new Map<Machine, number>();
  /** The process of each promotion that failed on unconfirmed writes. */
  readonly #stuck: EngineProcess[] = [];
  /** The writes that the next primary may lack. */
  #excused = new Set<Write>();
  #writer: EngineProcess | null = null;
  /** The last write that the current primary has acknowledged. */
  #latest: Write | null = null;
  #record: Primary | undefined;
  #vacantSinceMs = 0;
  #changedMs = 0;
  #lastAcknowledgedMs = 0;
  /** The data that the next primary must start with, after a restore. */
  #backup: readonly Write[] | null = null;
  /** The primary whose data the restore replaces. A restore must work without any of the other replicas. */
  #restoredOver: EngineProcess | null = null;

  constructor(cluster: Cluster, isSafe: boolean) {
    this.#cluster = cluster;
    this.#isSafe = isSafe;
  }

  fail(violation: string): void {
    this.violations.push(violation);
    this.#cluster.world.record(`VIOLATION ${violation}`);
  }

  /** Returns the machine whose database accepts writes, if any. Called on every tick. */
  observe(): Machine | undefined {
    const { machines, nowMs } = this.#cluster.world;
    for (const machine of machines)
      if (!this.#isAvailable(machine)) this.#availableSinceMs.set(machine, nowMs);
    for (const { engine } of machines) if (!this.#startedMs.has(engine)) this.#startedMs.set(engine, nowMs);
    for (const machine of machines) this.#observeData(machine);
    for (const { disk } of machines) {
      const [aof, dump] = [AOF_NAME, DUMP_NAME].map((name) => disk.files.get(`${WORK_DIR}/${name}`));
      const file = aof ?? dump;
      if (!this.#dataFiles.has(file) || (aof !== undefined && disk.isFull)) this.#uncertainMs.push(nowMs);
      this.#dataFiles.add(file);
    }
    const writers = this.writable().filter(({ engine }) => engine?.hasOutlivedLease !== true);
    if (writers.length > 1) this.fail(`two writers: ${writers.map(({ name }) => name).join(" and ")}`);
    const [writer] = writers;
    if (writer?.engine && writer.engine !== this.#writer) this.#checkNewWriter(writer.name, writer.engine);
    for (const [machine, agent] of this.#cluster.agents)
      if (agent.isActive) this.#seenWriters.set(machine, this.#writer);
    const latest = this.#latest;
    if (latest !== null && this.#writer?.life.alive === true && this.#writer.data.lastIndexOf(latest) === -1)
      this.fail(`discarded writes: the last primary dropped ${latest.key} without a successor`);
    return writer;
  }

  /** Returns the machines whose databases accept writes, with or without a lease. */
  writable(): readonly Machine[] {
    const { machines } = this.#cluster.world;
    return machines.filter(({ engine }) => engine?.life.frozen === false && engine.isWritable);
  }

  acknowledge(write: Write, by: EngineProcess): void {
    if (this.#isVoid(by)) return;
    if (by !== this.#writer && this.#writer?.data.includes(write) === false)
      this.fail(`late acknowledgement: the next primary lacks ${write.key}`);
    if (by === this.#writer) this.#latest = write;
    this.#unaware = this.#cluster.world.machines.filter((one) => this.#seenWriters.get(one) !== by);
    this.#lastAcknowledgedMs = this.#cluster.world.nowMs;
    this.acknowledged.set(write, this.#lastAcknowledgedMs);
  }

  /** Checks that a write which a `safe` primary acknowledges right now is on another replica too. */
  checkConfirmed(write: Write, by: EngineProcess): void {
    const { readiness, formerQuorum = Infinity } = this.#record ?? {};
    if (!this.#isSafe || this.#isVoid(by) || Math.min(readiness?.quorum ?? 1, formerQuorum) < 2) return;
    const has = ({ engine }: Machine): boolean =>
      engine !== by && engine?.data.findLast((one) => one === write) !== undefined;
    if (!this.#cluster.world.machines.some(has)) this.fail(`unconfirmed write: no replica has ${write.key}`);
  }

  checkFinalData(): void {
    const writer = this.observe();
    if (writer?.engine && this.violations.length === 0) this.#checkNewWriter(writer.name, writer.engine);
  }

  expectRestore(backup: readonly Write[]): void {
    this.#backup = backup;
    this.#restoredOver = this.#writer;
  }

  onCommit(command: Command, by: Agent | undefined): void {
    const before = this.#record;
    this.#record = this.#cluster.committed.masters.get(SET);
    if (command.type !== "master.grant") this.#changedMs = this.#cluster.world.nowMs;
    if (before?.node !== null) this.#vacantSinceMs = this.#cluster.world.nowMs;
    if (command.type === "master.released" && command.reason?.includes("unconfirmed writes") === true)
      this.#countStuckPromotion(by?.machine.engine ?? null);
    if (command.type !== "master.grant" || before === undefined) return;
    if (before.restore?.awaited === true) this.#expectBackup();
    else if (!this.#isSafe) this.#excuseUnavailable(before, command.node, by);
  }

  /** Whether nothing is promised about the writes that a database acknowledges now. */
  #isVoid(engine: EngineProcess): boolean {
    return engine.hasOutlivedLease === true && (!this.#isSafe || engine === this.#restoredOver);
  }

  #observeData(machine: Machine): void {
    const { nowMs, machines, firewalls } = this.#cluster.world;
    for (const drops of firewalls)
      if (machines.some((from) => from !== machine && drops(from, machine)))
        this.#blockedMs.set(machine, nowMs);
    const { isLoading = false, isEmptied = false } = machine.engine ?? {};
    if (isLoading || isEmptied) this.#loadingMs.set(machine, nowMs);
    if (!isEmptied || !this.#isAvailable(machine)) this.#intactMs.set(machine, nowMs);
    else if (nowMs - (this.#intactMs.get(machine) ?? 0) > RELOAD_MS)
      this.fail(`emptied replica: ${machine.name} has lost its data to a sync that it cannot read`);
  }

  #countStuckPromotion(engine: EngineProcess | null): void {
    if (engine === null) return;
    this.#stuck.push(engine);
    if (this.#stuck.filter((one) => one === engine).length > 2)
      this.fail("futile elections: the same promotion failed three times");
  }

  #expectBackup(): void {
    this.acknowledged.clear();
    for (const write of this.#backup ?? []) this.acknowledged.set(write, 0);
    this.#excused.clear();
  }

  #excuseUnavailable(record: Primary, node: string, elector: Agent | undefined): void {
    const { machines, nowMs } = this.#cluster.world;
    // Replication may still deliver writes after the election has read a replica's position.
    const sinceMs = Math.min(nowMs - AVAILABLE_MS, Math.max(this.#vacantSinceMs, nowMs - 5000));
    // A replica that has kept running takes over at once. One that has restarted waits for those that are loading.
    const elected = machines.find(({ name }) => name === node)?.engine ?? null;
    const waitsForLoads = (this.#startedMs.get(elected) ?? 0) > this.#lastAcknowledgedMs;
    // No replica was available to a leader that decided while it was cut off.
    const available = (elector === this.#cluster.leader ? machines : []).flatMap((machine) => {
      const { engine, lagsUntilMs } = machine;
      const loadingMs = waitsForLoads ? 0 : (this.#loadingMs.get(machine) ?? 0);
      const isAvailable =
        Math.max(this.#availableSinceMs.get(machine) ?? 0, lagsUntilMs, loadingMs) < sinceMs;
      return engine !== null && isAvailable ? [{ machine, engine, data: engine.data }] : [];
    });
    // Interrupted replication can resume between a report and the grant. No election could know of those writes.
    const finalFromMs = Math.max(nowMs - AVAILABLE_MS, this.#lastAcknowledgedMs + DELIVERY_MS);
    const reported = (elector?.testimonies ?? []).filter(
      ({ askedMs, engine }) => askedMs >= Math.min(this.#changedMs, finalFromMs) && engine.life.alive,
    );
    const isFinal = ({ machine }: { machine: Machine }): boolean =>
      reported.some((one) => one.machine === machine && one.askedMs >= finalFromMs);
    const witnesses = [...available.filter((one) => !isFinal(one)), ...reported].filter(
      ({ machine }) =>
        (machine.name === record.former || record.synced?.includes(machine.name) === true) &&
        (this.#cluster.agents.get(machine)?.divergedMs ?? -Infinity) < sinceMs &&
        (this.#blockedMs.get(machine) ?? -Infinity) < this.#vacantSinceMs - BLOCKED_MS,
    );
    // A damaged replica is not elected, and can pass its writes on only to one that has not diverged from it.
    const last = elected?.data.at(-1);
    const usable = witnesses.filter(
      ({ engine, data }) => !isDamaged(engine) || last === undefined || data.includes(last),
    );
    const held = new Set(usable.flatMap((witness) => this.#provableWritesOf(witness)));
    for (const write of this.acknowledged.keys()) if (!held.has(write)) this.#excused.add(write);
    const ends = witnesses.map(({ machine, data }) => `${machine.name}=${data.at(-1)?.key}`);
    this.#cluster.world.record(`last writes that must be kept: ${ends.join(" ")}`);
  }

  #provableWritesOf({ machine, engine, data }: Omit<Testimony, "askedMs">): readonly Write[] {
    const timeOf = (write: Write): number => this.acknowledged.get(write) ?? 0;
    const lastMs = Math.max(...data.map(timeOf));
    const hasRestarted = (this.#startedMs.get(engine) ?? this.#cluster.world.nowMs) > lastMs;
    const isUncertain =
      this.#unaware.includes(machine) ||
      this.#uncertainMs.some((ms) => Math.abs(ms - lastMs) < 2 * UNCERTAIN_MS);
    return hasRestarted && isUncertain ? data.filter((write) => timeOf(write) < lastMs - UNCERTAIN_MS) : data;
  }

  #isAvailable(machine: Machine): boolean {
    const { agents, delayChance } = this.#cluster;
    const agent = agents.get(machine) ?? null;
    const { engine, disk } = machine;
    // A PostgreSQL reports its position through its guard.
    const isMute = engine instanceof PostgresGuard && engine.guard.frozen;
    const isHealthy = engine?.life.frozen === false && !isMute && !disk.isFull && delayChance === 0;
    return isHealthy && this.#cluster.hasQuorum(agent) && agent.database !== null;
  }

  #checkNewWriter(name: string, writer: EngineProcess): void {
    this.#writer = writer;
    this.#latest = null;
    this.#cluster.world.record(`${name} accepts writes after ${writer.data.at(-1)?.key}`);
    const has = new Set(writer.data);
    const missing = [...this.acknowledged.keys()].filter((write) => !has.has(write));
    const lost = missing.filter((write) => !this.#excused.has(write));
    if (lost.length > 0) this.fail(`lost writes: ${name} lacks ${lost.length}, from ${lost[0]?.key}`);
    for (const write of missing) this.acknowledged.delete(write);
    if (this.#record?.node === name) this.#excused.clear();
    if (this.#backup === null || this.#record?.restore?.awaited === true) return;
    const backup = new Set(this.#backup);
    if (!has.isSubsetOf(backup)) this.fail(`stale data: ${name} has writes that the restore replaced`);
    this.#backup = null;
  }
}
