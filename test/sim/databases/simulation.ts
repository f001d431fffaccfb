import { readyMajorityOf } from "#shared/databases/ha/write-quorum.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { Agent } from "./agent.ts";
import { Cluster } from "./cluster.ts";
import {
  CONTROL_PLANE_FAULTS,
  damagePage,
  FAULTS,
  PORT_FAULTS,
  stallAnyProcesses,
  type Fault,
} from "./faults.ts";
import type { EngineProcess } from "./models/engine-model.ts";
import { PORT, TICK_MS, World, type Machine } from "./models/machine.ts";
import { POSTGRES_MODEL } from "./models/postgres.ts";
import { REDIS_MODEL } from "./models/redis.ts";
import { TARANTOOL_MODEL } from "./models/tarantool.ts";
import { Oracle } from "./oracle.ts";

const FAULTS_MAX = 6;
const FAULT_MS_MAX = 20_000;
const STALL = "processes stalled";
/** Outlasts every timeout of a failover, other than those for loading data. */
const STALL_MS_MAX = 120_000;
/** Covers the longest backoff of a restart, an election and a reconciliation in a row. */
const RECOVERY_MS_MAX = 180_000;
/** How many loads, transfers and rewrites a recovery may need in a row. */
const COPIES_MAX = 12;
/** How often the operator reads the status once the faults are over. */
const STATUS_EVERY_MS = 20_000;
/** How long one primary must keep acknowledging writes for the set to count as recovered. */
const STEADY_MS = 2000;
/** Seeds from here on also use `CONTROL_PLANE_FAULTS`, and stall muster's processes. */
export const CONTROL_PLANE_SEEDS_FROM = 1_000_000;
/** Seeds from here on run PostgreSQL. `CONTROL_PLANE_SEEDS_FROM` counts from here for them. */
export const POSTGRES_SEEDS_FROM = 2_000_000;
const MODELS = { redis: REDIS_MODEL, tarantool: TARANTOOL_MODEL, postgres: POSTGRES_MODEL };

interface Options {
  /** The number of hosts and replicas. By default, the seed decides. */
  readonly size?: readonly [number, number];
}

/** One seed's run: a replica set under writes, a few overlapping faults, and then recovery. */
export class FailoverSimulation implements Disposable {
  readonly engine: EngineKind;
  readonly durability: "fast" | "safe";
  readonly world: World;
  readonly cluster: Cluster;
  readonly oracle: Oracle;
  /** The machines with a database, and those of them that are in the replica set so far. */
  readonly databases: readonly Machine[];
  members: readonly Machine[];
  hasRestored = false;
  readonly #registries = new Map<Machine, RegistryState>();
  readonly #failsControlPlane: boolean;
  /** Every seventh seed also uses `PORT_FAULTS`. */
  readonly #blocksPorts: boolean;
  readonly #writeBytes: number;
  #writeChance = 0;
  #writes = 0;
  #acknowledgedMs = -Infinity;
  #faultsEndMs = 0;

  constructor(seed: number, { size }: Options = {}) {
    this.#failsControlPlane = seed % POSTGRES_SEEDS_FROM >= CONTROL_PLANE_SEEDS_FROM;
    this.#blocksPorts = seed % 7 === 4;
    const olderEngine = seed % 2 === 0 ? "redis" : "tarantool";
    this.engine = seed >= POSTGRES_SEEDS_FROM ? "postgres" : olderEngine;
    this.durability = seed % 4 < 2 ? "fast" : "safe";
    const world = new World(seed, MODELS[this.engine]);
    const [hosts, replicas] =
      size ??
      world.prng.pick([
        [3, 2],
        [3, 3],
        [3, 3],
        [5, 3],
        [5, 3],
        [5, 5],
      ] as const);
    this.world = world;
    world.hasSystemd = seed % 8 >= 4;
    this.databases = Array.from({ length: hosts }, () => world.addMachine()).slice(0, replicas);
    this.members = this.databases.slice(
      0,
      size === undefined && replicas > 2 && world.prng.chance(0.15) ? -2 : undefined,
    );
    this.#writeBytes = world.prng.pick([70, 200, 5000]);
    this.cluster = new Cluster(world, this.#initialRegistry());
    this.oracle = new Oracle(this.cluster, this.durability === "safe");
    this.cluster.onCommit = (command, by) => {
      this.oracle.onCommit(command, by);
      this.#updateProxy();
    };
    const snapshot = encodeState(this.cluster.committed);
    for (const machine of world.machines) this.#registries.set(machine, decodeState(snapshot));
    world.record(`${this.engine}, ${this.durability}, ${replicas} replicas on ${hosts} hosts`);
  }

  /** The primary according to the registry. */
  get primary(): Machine | undefined {
    const node = this.cluster.committed.masters.get(SET)?.node;
    return this.members.find(({ name }) => name === node);
  }

  /** Returns the violations found. */
  async run(): Promise<readonly string[]> {
    const { world } = this;
    await this.#create();
    world.copyMsMax = world.prng.chance(0.1) ? 25_000 : world.prng.pick([0, 2000]);
    for (const machine of this.members) machine.hasNewerEngine = world.prng.chance(0.1);
    world.record(`copies take up to ${world.copyMsMax} ms`);
    this.#addReplicas();
    await this.#injectFaults();
    this.#upgradeOnRequest();
    await this.#checkRecovery();
    return this.oracle.violations;
  }

  /** Creates the replica set, and lets it settle. */
  async start(): Promise<void> {
    await this.#create();
    await this.#until(STEADY_MS, () => false);
  }

  /** Runs for `ms`, and returns for how long no database accepted writes. */
  async unavailableMs(ms: number): Promise<number> {
    let sumMs = 0;
    for (let leftMs = ms; leftMs > 0; leftMs -= TICK_MS) {
      await this.#until(TICK_MS, () => false);
      if (this.oracle.observe() === undefined) sumMs += TICK_MS;
    }
    return sumMs;
  }

  /** Runs for `ms`, and returns whether a write was acknowledged meanwhile. */
  async acknowledgesWithin(ms: number): Promise<boolean> {
    const fromMs = this.world.nowMs;
    await this.#until(ms, () => false);
    return this.#acknowledgedMs > fromMs;
  }

  /** Stops the clients' writes. */
  idle(): void {
    this.#writeChance = 0;
  }

  /** Postpones the check for recovery. */
  expectFaultsFor(ms: number): void {
    this.#faultsEndMs = Math.max(this.#faultsEndMs, this.world.nowMs + ms);
  }

  startAgent(machine: Machine): void {
    if (!machine.hasPower || this.cluster.agents.has(machine)) return;
    const agent = new Agent(machine, this.cluster, this.#registries.get(machine) as RegistryState);
    this.cluster.agents.set(machine, agent);
    this.world.record(`${machine.name} starts its agent`);
    if (this.databases.includes(machine)) void agent.startDatabase(this.engine);
  }

  killAgent(machine: Machine): void {
    this.cluster.agents.get(machine)?.life.end();
    this.cluster.agents.delete(machine);
  }

  [Symbol.dispose](): void {
    this.world[Symbol.dispose]();
  }

  async #create(): Promise<void> {
    const { world } = this;
    for (const machine of world.machines) this.startAgent(machine);
    world.everyTick(() => this.#write());
    await this.#require("not created", () =>
      this.members.every(({ engine }) => engine?.isProvisioned === true),
    );
    this.#writeChance = 0.5;
    await this.#require(
      "no first write",
      () =>
        this.oracle.acknowledged.size > 0 && this.cluster.committed.masters.get(SET)?.synced !== undefined,
    );
  }

  #initialRegistry(): RegistryState {
    return withReplicaSet(
      this.databases.map(({ name }) => name),
      {
        hosts: this.world.machines.length,

        engine: this.engine,
        nodeOf: (uuid) => ({ uri: `${uuid}:${PORT}`, user: "shop:secret", repl_user: "replicator:secret" }),
        set: {
          promise: this.durability,
          port: PORT + 1,
          nodes: this.members.map(({ name }, n) => ({ uuid: name, master: n === 0 })),
        },
      },
    ).state;
  }

  #updateProxy(): void {
    const { replicaSets, masters } = this.cluster.committed;
    const set = replicaSets.get(SET);
    if (set?.promise === "safe") this.world.proxyQuorum = readyMajorityOf(set, masters.get(SET));
  }

  /** Some sets grow just before the faults, which then strike while the new replicas sync. */
  #addReplicas(): void {
    if (this.members.length === this.databases.length) return;
    this.members = this.databases;
    const nodes = this.members.map((machine) => ({ uuid: machine.name, master: machine === this.primary }));
    this.cluster.operate({ type: "replicaset.update", uuid: SET, nodes });
    this.cluster.operate({ type: "config.apply" });
  }

  /** Clients write to whichever database accepts writes, so they also find one that should not. */
  #write(): void {
    this.oracle.observe();
    for (const { engine } of this.oracle.writable()) if (engine !== null) this.#writeTo(engine);
  }

  #writeTo(engine: EngineProcess): void {
    const { prng } = this.world;
    if (!prng.chance(this.#writeChance)) return;
    this.#writes += 1;
    const write = {
      key: `w${this.#writes}`,
      value: "",
      bytes: this.#writeBytes + prng.below(this.#writeBytes),
    };
    engine.write(write, () => {
      this.#acknowledgedMs = this.world.nowMs;
      this.oracle.acknowledge(write, engine);
      // Only this model acknowledges at the very moment of a replica's confirmation.
      if (this.engine === "postgres") this.oracle.checkConfirmed(write, engine);
    });
  }

  /** Each seed uses only a few kinds of fault, which makes repeats and rare combinations more likely. */
  async #injectFaults(): Promise<void> {
    const { world } = this;
    const { prng } = world;
    const kinds: [string, Fault][] = prng.shuffle(Object.entries(FAULTS)).slice(0, 2 + prng.below(4));
    if (this.#failsControlPlane)
      kinds.push(
        ...prng.shuffle(Object.entries(CONTROL_PLANE_FAULTS)).slice(0, 4),
        ["processes killed", CONTROL_PLANE_FAULTS["processes killed"]],
        [STALL, stallAnyProcesses],
        [STALL, stallAnyProcesses],
      );
    if (this.engine === "postgres" && prng.chance(0.2)) kinds.push(["damaged page", damagePage]);
    if (this.#blocksPorts)
      kinds.push(...Object.entries(PORT_FAULTS), ["blocked port", PORT_FAULTS["blocked port"]]);
    for (let left = 1 + prng.below(FAULTS_MAX); left > 0; left -= 1) {
      const { index } = this.cluster.committed;
      // Some faults strike right after a registry change, in the middle of a failover.
      const followsChange = prng.chance(0.3);
      await this.#until(
        prng.below(prng.pick([1000, 9000])),
        () => followsChange && this.cluster.committed.index > index,
      );
      if (this.oracle.violations.length > 0) return;
      const [name, inject] = prng.pick(kinds);
      const machine = (prng.chance(0.5) ? this.primary : undefined) ?? prng.pick(world.machines);
      const longestMs = name === STALL ? prng.pick([FAULT_MS_MAX, STALL_MS_MAX]) : FAULT_MS_MAX;
      const lastsMs = prng.below(
        name in PORT_FAULTS ? 2 * FAULT_MS_MAX : prng.pick([1000, 6000, 6000, longestMs]),
      );
      world.record(`FAULT ${name} at ${machine.name} for ${lastsMs} ms`);
      const end = inject(this, machine);
      if (end === undefined) continue;
      world.schedule.after(lastsMs, end);
      this.expectFaultsFor(lastsMs);
    }
    await this.#until(this.#faultsEndMs - world.nowMs + 1, () => false);
  }

  /** The operator installs the newer engine only where a replica's status asks for it. */
  #upgradeOnRequest(): void {
    this.world.schedule.after(STATUS_EVERY_MS, () => {
      this.#upgradeOnRequest();
      for (const agent of this.cluster.agents.values()) void this.#followAdvice(agent);
    });
  }

  async #followAdvice(agent: Agent): Promise<void> {
    const { machine } = agent;
    const [status] = await agent.statuses();
    if (status?.error?.includes("muster databases upgrade") !== true) return;
    this.world.record(`the operator upgrades ${machine.name}: ${status.error}`);
    machine.hasNewerEngine = true;
    machine.killEngine();
  }

  async #checkRecovery(): Promise<void> {
    const { world, cluster } = this;
    let steady = { term: -1, sinceMs: 0 };
    await this.#require("writes do not resume", () => {
      const term = cluster.committed.masters.get(SET)?.term ?? 0;
      if (term !== steady.term || cluster.agents.size < world.machines.length)
        steady = { term, sinceMs: world.nowMs };
      return this.#acknowledgedMs >= steady.sinceMs + STEADY_MS;
    });
    this.#writeChance = 0;
    await this.#require("replicas do not converge", () => {
      const data = this.primary?.engine?.data ?? [];
      const isSame = (other: typeof data = []) =>
        other.length === data.length && other.every((write, n) => write === data[n]);
      return (
        this.primary?.engine?.isWritable === true && this.members.every(({ engine }) => isSame(engine?.data))
      );
    });
    this.oracle.checkFinalData();
  }

  async #require(violation: string, holds: () => boolean): Promise<void> {
    await this.#until(RECOVERY_MS_MAX + COPIES_MAX * this.world.copyMsMax, holds);
    if (this.oracle.violations.length > 0 || holds()) return;
    for (const agent of this.cluster.agents.values())
      void agent.statuses().then((statuses) => this.world.record(JSON.stringify(statuses)));
    await this.#until(100, () => false);
    this.oracle.fail(violation);
  }

  async #until(ms: number, isDone: () => boolean): Promise<void> {
    const { violations } = this.oracle;
    if (violations.length === 0) await this.world.schedule.run(ms, () => violations.length > 0 || isDone());
  }
}
