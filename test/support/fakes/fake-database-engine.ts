import { randomUUID } from "node:crypto";

import { NotCaughtUp, CfgRefused, EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type {
  Engine,
  EngineReport,
  Lease,
  Login,
  Peer,
  Position,
  DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";

/** The options that a fake database has. All are positive numbers. */
const OPTIONS: Readonly<Record<string, number>> = { memory: 64, workers: 4 };

/** In-memory databases that find each other by address and replicate instantly. */
export class FakeEngines {
  readonly #instances = new Map<string, FakeInstance>();
  /** Returns the machine's uptime. */
  readonly uptimeMs: () => number;

  constructor(uptime: () => number = uptimeMs) {
    this.uptimeMs = uptime;
  }

  start(uuid: string = randomUUID()): FakeInstance {
    const self = { uuid, address: `fake:${this.#instances.size + 1}` };
    const instance = new FakeInstance(self, this);
    this.#instances.set(self.address, instance);
    return instance;
  }

  at(address: string): FakeInstance | undefined {
    return this.#instances.get(address);
  }

  replicasOf(primary: Peer): readonly FakeInstance[] {
    return [...this.#instances.values()].filter(
      ({ running, follows }) => running && follows?.address === primary.address,
    );
  }
}

/** A fake database process and its data. */
export class FakeInstance {
  readonly self: Peer;
  running = true;
  /** The applied configuration, or null before the first `configure`. */
  desired: DesiredEngineState | null = null;
  follows: Peer | null = null;
  fenced = false;
  /** The primary lease. Null if promoted without one, or if fenced or restarted since. */
  lease: Lease | null = null;
  data = new Map<string, string>();
  /** Number of writes applied, which serves as the replication position. */
  writes = 0;
  readonly #engines: FakeEngines;

  constructor(self: Peer, engines: FakeEngines) {
    this.self = self;
    this.#engines = engines;
  }

  get takesWrites(): boolean {
    const leaseExpired = this.lease !== null && this.#engines.uptimeMs() >= this.lease.untilMs;
    return this.running && !this.fenced && !leaseExpired && this.follows === null;
  }

  option(name: string): unknown {
    return this.desired?.cfg[name] ?? OPTIONS[name];
  }

  acceptsLogin({ name, password }: Login): boolean {
    return this.running && this.desired?.user?.name === name && this.desired.user.password === password;
  }

  write(key: string, value: string): void {
    if (!this.takesWrites) throw new Error("it takes no writes");
    this.data.set(key, value);
    this.writes += 1;
    for (const follower of this.#engines.replicasOf(this.self)) follower.follow(this.self);
  }

  /** Starts replicating from the primary, and copies its data if it is running. */
  follow(primary: Peer): void {
    this.follows = primary;
    const source = this.#engines.at(primary.address);
    if (source?.running !== true) return;
    this.data = new Map(source.data);
    this.writes = source.writes;
  }

  stop(): void {
    this.running = false;
  }

  restart(): void {
    this.running = true;
    this.lease = null;
    if ((this.desired?.replicaSet ?? null) !== null) this.fenced = true;
    if (this.follows !== null) this.follow(this.follows);
  }
}

/** Stateless engine driver for a fake database. */
export class FakeEngine implements Engine {
  readonly promotesWithoutConfigure: boolean = false;
  readonly #instance: FakeInstance;

  constructor(instance: FakeInstance) {
    this.#instance = instance;
  }

  async report(): Promise<EngineReport> {
    const { self, desired, takesWrites, follows, writes } = this.#requireRunning();
    return {
      uuid: self.uuid,
      version: "1.0",
      configured: desired !== null,
      takesWrites,
      position: String(writes),
      requestsPerSecond: 0,
      connections: 0,
      uptimeS: 0,
      replication: follows === null ? [] : [{ ...follows, state: "follow", lagS: 0, error: null }],
    };
  }

  async configure(desired: DesiredEngineState): Promise<readonly string[]> {
    const instance = this.#requireRunning();
    await this.validateOptions(desired.cfg);
    const before = instance.desired;
    const changed = Object.keys(OPTIONS).filter(
      (name) => (desired.cfg[name] ?? OPTIONS[name]) !== instance.option(name),
    );
    for (const login of ["user", "replUser"] as const) {
      if (JSON.stringify(desired[login]) !== JSON.stringify(before?.[login] ?? null)) changed.push(login);
    }
    instance.desired = desired;
    return [...changed, ...this.#replicate(instance, desired.replicaSet)];
  }

  async validateOptions(cfg: DesiredEngineState["cfg"]): Promise<void> {
    this.#requireRunning();
    for (const [name, value] of Object.entries(cfg)) {
      if (!(name in OPTIONS)) throw new CfgRefused(name, "unknown option");
      if (!(typeof value === "number" && value > 0)) throw new CfgRefused(name, "must be a positive number");
    }
  }

  async load(): Promise<void> {
    this.#requireRunning();
  }

  async fenceWrites(): Promise<Position> {
    const instance = this.#requireRunning();
    instance.fenced = true;
    instance.lease = null;
    return String(instance.writes);
  }

  async stopConfirming(): Promise<void> {
    await this.fenceWrites();
    this.#instance.follows = null;
  }

  async promote({ after, lease }: Parameters<Engine["promote"]>[0]): Promise<void> {
    const instance = this.#requireRunning();
    if (after !== null && instance.writes < Number(after)) {
      throw new NotCaughtUp(`has ${instance.writes} writes, needs ${after}`);
    }
    instance.follows = null;
    instance.fenced = false;
    instance.lease = lease ?? null;
  }

  async renewLease(lease: Lease): Promise<boolean> {
    const instance = this.#requireRunning();
    if (instance.lease?.term !== lease.term) return false;
    instance.lease = lease;
    return true;
  }

  async flush(): Promise<boolean> {
    this.#requireRunning();
    return true;
  }

  async dump(): Promise<null> {
    this.#requireRunning();
    return null;
  }

  async releaseDump(): Promise<void> {}

  async disconnectWriters(): Promise<void> {}

  async resetDataState(): Promise<void> {}

  async [Symbol.asyncDispose](): Promise<void> {}

  #replicate(instance: FakeInstance, set: DesiredEngineState["replicaSet"]): readonly string[] {
    const { self, takesWrites, follows } = instance;
    if (set === null) {
      instance.follows = null;
      instance.fenced = false;
      return takesWrites ? [] : ["master"];
    }
    if (set.master.uuid === self.uuid || follows?.address === set.master.address) return [];
    instance.follow(set.master);
    return ["master"];
  }

  #requireRunning(): FakeInstance {
    if (!this.#instance.running)
      throw new EngineUnreachable(`${this.#instance.self.address} does not answer`);
    return this.#instance;
  }
}
