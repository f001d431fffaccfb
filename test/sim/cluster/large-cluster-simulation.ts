import { SimHost, type HostContext } from "./host.ts";
import { SimNet } from "./network.ts";
import { ClusterOracle, assertInvariant } from "./oracle.ts";
import { Schedule } from "./virtual-time.ts";
import { SimJoinChannels } from "./join-channels.ts";
import { Prng } from "#shared/lib/prng.ts";
import { request } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";

const CONCURRENT_JOINS = 20;
/** Interval between checks for cluster convergence. */
const POLL_INTERVAL_MS = 250;
const SETTLE_MS_MAX = 600_000;
/** After a power outage, all agents start within this time. */
const BOOT_MS = 2000;

/** Time and network usage of one simulation phase. */
export interface Cost {
  /** Elapsed virtual time. */
  readonly seconds: number;
  readonly connections: number;
  /** Bytes received by all hosts, by message name. */
  readonly bytes: ReadonlyMap<string, number>;
}

/** Simulates a large cluster without network or disk faults in one process, to measure how costs scale. */
export class LargeClusterSimulation implements HostContext, Disposable {
  readonly schedule = new Schedule();
  readonly prng: Prng;
  readonly net: SimNet;
  readonly strangers: SimJoinChannels;
  readonly raft = {};
  readonly joiningMs = 60_000;
  readonly hosts: SimHost[] = [];
  /** Error codes of failed join attempts. */
  readonly failures: string[] = [];
  readonly #oracle = new ClusterOracle({ isUp: () => true, note: () => undefined });
  #bytes = new Map<string, number>();
  #broken: unknown = null;

  constructor(seed: number) {
    this.prng = new Prng(seed);
    this.net = new SimNet(this);
    this.net.onArrival = (_from, _to, name, { length }) =>
      this.#bytes.set(name, (this.#bytes.get(name) ?? 0) + length);
    this.strangers = new SimJoinChannels(this);
    this.net.start();
  }

  [Symbol.dispose](): void {
    for (const host of this.hosts) host.life?.end();
    this.schedule[Symbol.dispose]();
  }

  /** Forms a cluster of `size` hosts and waits until membership converges. */
  form(size: number): Promise<Cost> {
    return this.#measure(async () => {
      const first = this.#addHost();
      await this.#until("the first host has a cluster", () => {
        const isDone = this.#driveBootstrap(first, () => [
          "create_cluster",
          request({ clusterName: "crowd" }),
        ]);
        return isDone ? null : "not yet";
      });
      let joining: SimHost[] = [];
      await this.#until("all have joined", () => {
        while (joining.length < CONCURRENT_JOINS && this.hosts.length < size) joining.push(this.#addHost());
        const bootstrapArgs = () => ["join_cluster", request({ nodes: [first.address] })] as const;
        joining = joining.filter((host) => !this.#driveBootstrap(host, bootstrapArgs));
        return joining.length === 0 && this.hosts.length === size ? null : `${joining.length} are joining`;
      });
      await this.#until("all know all", () => this.#findProblem());
    });
  }

  idle(ms: number): Promise<Cost> {
    return this.#measure(async () => {
      await this.#advance(ms);
      const wrong = this.#findProblem();
      assertInvariant(wrong === null, `an idle cluster is not well: ${wrong}`);
    });
  }

  /** Power-cycles all hosts and waits until membership converges again. */
  losePower(): Promise<Cost> {
    return this.#measure(async () => {
      for (const host of this.hosts) host.crash(true);
      for (const host of this.hosts) this.schedule.after(this.prng.between(1, BOOT_MS), () => host.boot());
      await this.#until("all are back", () => this.#findProblem());
    });
  }

  /** Writes through the newest host and waits until all hosts have applied the write. */
  write(name: string): Promise<Cost> {
    return this.#measure(async () => {
      const submitted = this.hosts
        .at(-1)
        ?.process?.replica.submit({ type: "zone.create", name }, { by: "x" });
      submitted?.catch(this.defect);
      const lacks = ({ process }: SimHost): boolean =>
        ![...(process?.replica.state.zones.values() ?? [])].some((zone) => zone.name === name);
      await this.#until("all have a write", () => this.hosts.find(lacks)?.peer ?? null, 10);
    });
  }

  // ---- Interface used by the simulated hosts

  oracleOf(): ClusterOracle {
    return this.#oracle;
  }

  recovers(host: SimHost): void {
    assertInvariant(false, `${host.peer} recovers a cluster that is not lost`);
  }

  newClusterId(): string {
    return "crowd";
  }

  mayDie(): boolean {
    return false;
  }

  hostAt(address: string): SimHost | null {
    return this.hosts.find((host) => host.address === address) ?? null;
  }

  readonly count = (): void => undefined;
  readonly note = (): void => undefined;
  readonly defect = (error: unknown): void => {
    this.#broken ??= error;
  };

  #addHost(): SimHost {
    const host = new SimHost(this, this.hosts.length + 1, 0);
    this.hosts.push(host);
    host.boot();
    return host;
  }

  /** Starts or retries the host's bootstrap and returns whether it has completed. */
  #driveBootstrap(
    { process }: SimHost,
    bootstrapArgs: () => Readonly<Parameters<NonNullable<SimHost["process"]>["bootstrap"]["start"]>>,
  ): boolean {
    if (process === null) return false;
    const { state } = process.bootstrap;
    if (state.name === "error") this.failures.push(state.failure.code);
    if (state.name === "idle" || state.name === "error")
      process.bootstrap.start(...bootstrapArgs()).catch(this.defect);
    return state.name === "completed";
  }

  #findProblem(): string | null {
    const { lastApplied } = this.#oracle;
    for (const { peer, process } of this.hosts) {
      if (process === null) return `${peer} is down`;
      const { leader, quorum, applied, halted } = process.replica.status();
      if (leader === null || !quorum || halted !== null) return `${peer} knows no leader`;
      if (applied !== lastApplied) return `${peer} is at ${applied}, not at ${lastApplied}`;
    }
    for (const { peer, process } of this.hosts) {
      const unknown = this.hosts.find((other) => {
        const { liveness, report } = process?.membership.view(other.peer) ?? {};
        const record = process?.replica.state.members.get(other.peer);
        return (
          liveness !== "alive" || report === null || record?.status !== "active" || record.failedAt !== null
        );
      });
      if (unknown !== undefined) return `${peer} does not know ${unknown.peer} to be well`;
    }
    return null;
  }

  async #until(what: string, wrong: () => string | null, everyMs = POLL_INTERVAL_MS): Promise<void> {
    const deadlineMs = this.schedule.nowMs + SETTLE_MS_MAX;
    for (let problem = wrong(); problem !== null; problem = wrong()) {
      assertInvariant(this.schedule.nowMs < deadlineMs, `not in time: ${what}: ${problem}`);
      await this.#advance(everyMs);
    }
  }

  async #advance(ms: number): Promise<void> {
    await this.schedule.run(ms, () => this.#broken !== null);
    if (this.#broken !== null) throw this.#broken as Error;
  }

  async #measure(work: () => Promise<void>): Promise<Cost> {
    const [fromMs, before] = [this.schedule.nowMs, this.net.connections];
    const bytes = new Map<string, number>();
    this.#bytes = bytes;
    await work();
    return {
      seconds: (this.schedule.nowMs - fromMs) / 1000,
      connections: this.net.connections - before,
      bytes,
    };
  }
}
