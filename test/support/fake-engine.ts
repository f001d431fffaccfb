import { randomUUID } from "node:crypto";

import { Behind, CfgRefused, EngineUnreachable } from "#agent/databases/engines/engine.ts";
import type {
  Engine,
  EngineReport,
  Lease,
  Login,
  Peer,
  Position,
  WantedEngine,
} from "#agent/databases/engines/engine.ts";
import { uptimeMs } from "#agent/supervision/uptime.ts";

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

  start(): FakeInstance {
    const self = { uuid: randomUUID(), address: `fake:${this.#instances.size + 1}` };
    const instance = new FakeInstance(self, this);
    this.#instances.set(self.address, instance);
    return instance;
  }

  at(address: string): FakeInstance | undefined {
    return this.#instances.get(address);
  }

  followersOf(master: Peer): readonly FakeInstance[] {
    return [...this.#instances.values()].filter(
      ({ runs, follows }) => runs && follows?.address === master.address,
    );
  }
}

/** A fake database process and its data. */
export class FakeInstance {
  readonly self: Peer;
  runs = true;
  /** The applied configuration, or null before the first `configure`. */
  wanted: WantedEngine | null = null;
  follows: Peer | null = null;
  sealed = false;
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
    const isOver = this.lease !== null && this.#engines.uptimeMs() >= this.lease.untilMs;
    return this.runs && !this.sealed && !isOver && this.follows === null;
  }

  option(name: string): unknown {
    return this.wanted?.cfg[name] ?? OPTIONS[name];
  }

  knows({ name, password }: Login): boolean {
    return this.runs && this.wanted?.user?.name === name && this.wanted.user.password === password;
  }

  write(key: string, value: string): void {
    if (!this.takesWrites) throw new Error("it takes no writes");
    this.data.set(key, value);
    this.writes += 1;
    for (const follower of this.#engines.followersOf(this.self)) follower.follow(this.self);
  }

  /** Starts replicating from the primary, and copies its data if it is running. */
  follow(master: Peer): void {
    this.follows = master;
    const source = this.#engines.at(master.address);
    if (source?.runs !== true) return;
    this.data = new Map(source.data);
    this.writes = source.writes;
  }

  stop(): void {
    this.runs = false;
  }

  restart(): void {
    this.runs = true;
    this.lease = null;
    if ((this.wanted?.replicaSet ?? null) !== null) this.sealed = true;
    if (this.follows !== null) this.follow(this.follows);
  }
}

/** Stateless engine driver for a fake database. */
export class FakeEngine implements Engine {
  readonly #instance: FakeInstance;

  constructor(instance: FakeInstance) {
    this.#instance = instance;
  }

  async report(): Promise<EngineReport> {
    const { self, wanted, takesWrites, follows, writes } = this.#reached();
    return {
      uuid: self.uuid,
      version: "1.0",
      configured: wanted !== null,
      takesWrites,
      position: String(writes),
      requestsPerSecond: 0,
      connections: 0,
      uptimeS: 0,
      replication: follows === null ? [] : [{ ...follows, state: "follow", lagS: 0, error: null }],
    };
  }

  async configure(wanted: WantedEngine): Promise<readonly string[]> {
    const instance = this.#reached();
    await this.judge(wanted.cfg);
    const before = instance.wanted;
    const changed = Object.keys(OPTIONS).filter(
      (name) => (wanted.cfg[name] ?? OPTIONS[name]) !== instance.option(name),
    );
    for (const login of ["user", "replUser"] as const) {
      if (JSON.stringify(wanted[login]) !== JSON.stringify(before?.[login] ?? null)) changed.push(login);
    }
    instance.wanted = wanted;
    return [...changed, ...this.#replicate(instance, wanted.replicaSet)];
  }

  async judge(cfg: WantedEngine["cfg"]): Promise<void> {
    this.#reached();
    for (const [name, value] of Object.entries(cfg)) {
      if (!(name in OPTIONS)) throw new CfgRefused(name, "unknown option");
      if (!(typeof value === "number" && value > 0)) throw new CfgRefused(name, "must be a positive number");
    }
  }

  async load(): Promise<void> {
    this.#reached();
  }

  async seal(): Promise<Position> {
    const instance = this.#reached();
    instance.sealed = true;
    instance.lease = null;
    return String(instance.writes);
  }

  async promote({ after, lease }: Parameters<Engine["promote"]>[0]): Promise<void> {
    const instance = this.#reached();
    if (after !== null && instance.writes < Number(after)) {
      throw new Behind(`has ${instance.writes} writes, needs ${after}`);
    }
    instance.follows = null;
    instance.sealed = false;
    instance.lease = lease ?? null;
  }

  async prolong(lease: Lease): Promise<boolean> {
    const instance = this.#reached();
    if (instance.lease?.term !== lease.term) return false;
    instance.lease = lease;
    return true;
  }

  async writeOut(): Promise<boolean> {
    this.#reached();
    return true;
  }

  async dump(): Promise<null> {
    this.#reached();
    return null;
  }

  async releaseDump(): Promise<void> {}

  async forget(): Promise<void> {}

  async [Symbol.asyncDispose](): Promise<void> {}

  #replicate(instance: FakeInstance, set: WantedEngine["replicaSet"]): readonly string[] {
    const { self, takesWrites, follows } = instance;
    if (set === null) {
      instance.follows = null;
      instance.sealed = false;
      return takesWrites ? [] : ["master"];
    }
    if (set.master.uuid === self.uuid || follows?.address === set.master.address) return [];
    instance.follow(set.master);
    return ["master"];
  }

  #reached(): FakeInstance {
    if (!this.#instance.runs) throw new EngineUnreachable(`${this.#instance.self.address} does not answer`);
    return this.#instance;
  }
}
