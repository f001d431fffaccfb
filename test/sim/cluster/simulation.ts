import { Clients } from "./clients.ts";
import { randomFaults, type Faults } from "./faults.ts";
import type { HostContext, SimHost } from "./host.ts";
import type { CrashPoint } from "./process-lifetime.ts";
import { HEALTHY_NETWORK, SimNet } from "./network.ts";
import { FaultInjector } from "./fault-injector.ts";
import { ClusterOracle, assertInvariant } from "./oracle.ts";
import { Operator } from "./operator.ts";
import { Schedule } from "./virtual-time.ts";
import { SimJoinChannels } from "./join-channels.ts";
import type { ClusterIdentity, Stores } from "#agent/ports/cluster-stores.ts";
import type { RegistryNodeOptions } from "#agent/cluster/registry/options-and-defaults.ts";
import { RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";
import { Prng } from "#shared/lib/prng.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

/** Duration of the fault injection phase. */
const CHAOS_MS = 16_000;
const RECOVERY_MS = 90_000;
/** Interval between checks of each agent's default reads. */
const CHECK_INTERVAL_MS = 250;
/** How long after a host goes down its peers may still consider it alive. */
const RECENTLY_UP_MS = 20_000;

/**
 * Simulates a cluster from its creation in one process, using real agent components on seeded networks, disks and
 * clocks. The same seed reproduces every message.
 */
export class ClusterSimulation implements HostContext, Disposable {
  readonly schedule = new Schedule();
  readonly prng: Prng;
  readonly net: SimNet;
  readonly strangers: SimJoinChannels;
  readonly raft: Partial<RegistryNodeOptions>;
  readonly joiningMs = 12_000;
  readonly faults: Faults;
  readonly hosts: SimHost[] = [];
  readonly counts: Map<string, number>;
  readonly clients: Clients;
  readonly #oracles = new Map<string, ClusterOracle>();
  /** Identity of the newest recovered incarnation in use, or null before any recovery. */
  #newest: ClusterIdentity | null = null;
  readonly #operator: Operator;
  readonly #faultInjector: FaultInjector;
  readonly #trace: (line: string) => void;
  #clusters = 0;
  #broken: unknown = null;
  #healed = false;

  constructor(
    seed: number,
    options: { readonly counts?: Map<string, number>; readonly trace?: (line: string) => void } = {},
  ) {
    this.prng = new Prng(seed);
    this.counts = options.counts ?? new Map();
    this.#trace = options.trace ?? ((): void => undefined);
    this.faults = randomFaults(this.prng);
    this.raft = {
      tickMs: 100,
      electionTicks: 18,
      heartbeatTicks: 10,
      submitMs: 3000,
      deadVoterMs: 4000,
      snapshotEntries: this.faults.snapshotEntries,
      logTailEntries: 4,
    };
    this.net = new SimNet(this);
    this.net.conditions = this.faults.net;
    if (options.trace !== undefined) {
      this.net.onArrival = (from, to, name, text) => this.note(`${from} > ${to} ${name} ${text}`);
    }
    this.strangers = new SimJoinChannels(this);
    this.clients = new Clients(this);
    this.#operator = new Operator(this);
    this.#faultInjector = new FaultInjector(this, this.faults);
  }

  [Symbol.dispose](): void {
    for (const host of this.hosts) host.life?.end();
    this.schedule[Symbol.dispose]();
  }

  /** Injects faults from before cluster creation, heals them, and asserts recovery without data loss. */
  async run(): Promise<void> {
    this.net.start();
    this.#operator.start();
    this.#faultInjector.start();
    this.#repeat(this.faults.between.writes, () => this.clients.write());
    this.#repeat(this.faults.between.reads, () => void this.clients.read());
    this.#repeat(CHECK_INTERVAL_MS, () => {
      for (const host of this.hosts) this.clients.checkMonotonicRead(host);
    });
    await this.#advance(CHAOS_MS);
    this.#heal();
    let problem: string | null = "it was not looked at";
    let nextMs = 0;
    await this.#advance(RECOVERY_MS, () => {
      if (this.schedule.nowMs < nextMs) return false;
      nextMs = this.schedule.nowMs + CHECK_INTERVAL_MS;
      problem = this.#operator.findProblem();
      return problem === null;
    });
    assertInvariant(problem === null, `the healed cluster does not come back: ${problem}`);
    await this.#writesEverywhere();
    this.oracle.checkWriteOutcomes();
    const texts = this.members().map(({ process }) =>
      encodeState(process?.replica.state ?? throwMissingRegistry()),
    );
    assertInvariant(new Set(texts).size === 1, `members hold different registries:\n${texts.join("\n")}`);
  }

  // ---- Interface used by hosts, clients and the fault injector

  /** Oracle for the current cluster incarnation. */
  get oracle(): ClusterOracle {
    return this.#newest === null
      ? this.#oracleOf(`cluster-${this.#clusters}/1/`)
      : this.oracleOf(this.#newest);
  }

  oracleOf(identity: ClusterIdentity | null): ClusterOracle {
    if (identity !== null && identity.incarnation > (this.#newest?.incarnation ?? 1)) {
      this.note(`incarnation ${identity.incarnation} lives`);
      this.#newest = identity;
    }
    return this.#oracleOf(incarnationKeyOf(identity));
  }

  #oracleOf(key: string): ClusterOracle {
    const known = this.#oracles.get(key);
    if (known !== undefined) return known;
    const oracle = new ClusterOracle({ isUp: (peer) => this.#upLately(peer), note: this.note });
    this.#oracles.set(key, oracle);
    return oracle;
  }

  begun(operation: string): void {
    for (const oracle of this.#oracles.values()) oracle.begun(operation);
  }

  recovers(host: SimHost, { identity, meta }: Parameters<Stores["recover"]>[0]): void {
    const index = meta.index - RECOVERY_INDEX_GAP;
    const term = meta.term - 1;
    const { entries, snapshot } = host.disk.content;
    const own = entries.at(-1) ?? snapshot?.meta;
    const worse = own !== undefined && (own.term > term || (own.term === term && own.index > index));
    assertInvariant(
      !worse,
      `${host.peer} recovers from ${index} in term ${term}, and holds ${own?.index} in ${own?.term} itself`,
    );
    const holders = this.hosts.map(({ disk }) => disk.content.entries);
    const tail =
      holders.find((entries) => entries.some((one) => one.index === index && one.term === term)) ?? [];
    const { peer } = host;
    const self = {
      peer,
      uuid: host.uuid,
      name: host.name,
      uid: identity.uid,
      software_version: SOFTWARE_VERSION,
    };
    const { oracle, lost } = this.oracle.recovered({ index, term, tail }, self);
    if (lost > 0) this.count("recoveries that lost acknowledged writes");
    this.note(`${peer} recovers from ${index}; ${lost} acknowledged writes were on lost disks only`);
    this.#oracles.set(incarnationKeyOf(identity), oracle);
  }

  newClusterId(): string {
    this.#clusters += 1;
    return `cluster-${this.#clusters}`;
  }

  mayDie(host: SimHost, at: CrashPoint): boolean {
    if (this.#healed || !this.prng.chance(this.faults.dies[at])) return false;
    this.count(`dies at ${at}`);
    host.crash(this.#faultInjector.powerCut());
    return true;
  }

  hostAt(address: string): SimHost | null {
    return this.hosts.find((host) => host.address === address) ?? null;
  }

  members(): readonly SimHost[] {
    return this.hosts.filter(
      ({ retired, process }) => !retired && process?.bootstrap.state.name === "completed",
    );
  }

  running(): readonly SimHost[] {
    return this.hosts.filter(({ retired, life }) => !retired && life !== null);
  }

  remove(): void {
    void this.#operator.remove();
  }

  readonly count = (what: string): void => {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  };

  readonly note = (line: string): void => {
    this.#trace(`${this.schedule.nowMs} ${line}`);
  };

  /** Records an invariant violation, which ends the run. */
  readonly defect = (error: unknown): void => {
    this.#broken ??= error;
  };

  #upLately(peer: string): boolean {
    const host = this.hosts.find((one) => one.peer === peer);
    if (host === undefined) return false;
    return host.downSinceMs === null || this.schedule.nowMs - host.downSinceMs < RECENTLY_UP_MS;
  }

  #repeat(meanMs: number, act: () => void): void {
    this.schedule.after(this.prng.between(1, 2 * meanMs), () => {
      if (!this.#healed) act();
      this.#repeat(meanMs, act);
    });
  }

  async #advance(ms: number, done: () => boolean = () => false): Promise<void> {
    await this.schedule.run(ms, () => this.#broken !== null || done());
    if (this.#broken !== null) throw this.#broken as Error;
  }

  #heal(): void {
    this.note("all heals");
    this.#healed = true;
    this.#faultInjector.end();
    this.net.heal();
    this.net.conditions = HEALTHY_NETWORK;
    for (const host of this.hosts) {
      host.life?.thaw();
      host.time.wallOffsetMs = 0;
    }
    this.#operator.heal();
  }

  async #writesEverywhere(): Promise<void> {
    let waiting = this.members();
    // Retry, since a write may hit a lingering fault such as a disk that is still stalled.
    for (let round = 1; round <= 4 && waiting.length > 0; round += 1) {
      const orders = waiting.map((host, i) => ({
        host,
        order: this.clients.submit(host, { type: "zone.create", name: `healed ${round} ${i}` }),
      }));
      await this.#advance(5000, () => orders.every(({ order }) => order.done()));
      waiting = orders.filter(({ order }) => !order.done()).map(({ host }) => host);
    }
    assertInvariant(
      waiting.length === 0,
      `no writes through ${waiting.map(({ peer }) => peer).join()} though all is healed`,
    );
    const reached = this.oracle.lastApplied;
    const behind = (): readonly SimHost[] =>
      this.members().filter(({ process }) => (process?.replica.state.index ?? 0) < reached);
    await this.#advance(10_000, () => behind().length === 0);
    assertInvariant(
      behind().length === 0,
      `${behind()
        .map(({ peer }) => peer)
        .join()} do not catch up`,
    );
    // Wait until all members reach the same index before comparing their registries.
    await this.#advance(3000, () => {
      const indexes = new Set(this.members().map(({ process }) => process?.replica.state.index));
      return indexes.size === 1;
    });
  }
}

/** Returns a key for the incarnation. The lineage distinguishes independent recoveries with the same number. */
function incarnationKeyOf(identity: ClusterIdentity | null): string {
  const { clusterId = "", incarnation = 1, lineage = "" } = identity ?? {};
  return `${clusterId}/${incarnation}/${lineage}`;
}

function throwMissingRegistry(): never {
  throw new Error("broken: a member without a registry");
}
