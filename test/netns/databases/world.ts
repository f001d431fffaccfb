import { cp, mkdtemp, readFile, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { Static } from "typebox";

import { AUTH, formCluster, type AgentProcess } from "#test/support/agents.ts";
import { declareDatabases, detected, KINDS, stageSet, type Kind } from "#test/support/databases.ts";
import { pause } from "#test/netns/load.ts";
import { Bed } from "#test/netns/bed.ts";
import type { Network } from "#test/netns/network.ts";
import type { DatabaseList } from "#shared/contract/databases.ts";
import type { ReplicaSetStatus } from "#shared/contract/orchestrator.ts";
import type { Prng } from "#shared/lib/prng.ts";

import { doorkeeper } from "./doors.ts";
import { DatabaseHost } from "./host.ts";
import { UsedSet } from "./used-set.ts";

const PORTS = { tarantool: 3301, redis: 6379 };
/** Port on every host that proxies to the Redis primary. */
const SET_PORT = 10_000;
const SIZE = 3;
/** Time allowed, after all other faults end, for writes to resume or the status to report why they fail. */
const SAID_MS_MAX = 60_000;
/** Number of new acknowledged writes that shows that writing has resumed. */
const GOES_ON = 10;

/** Memory limits low enough for a client to reach. */
const CFG: Readonly<Record<Kind, object>> = {
  tarantool: { memtx_memory: 48 * 1024 * 1024 },
  redis: { maxmemory: "24mb", "maxmemory-policy": "noeviction" },
};

/** Redis acknowledges before it replicates, so `safe` holds only through the replica set's proxy port. */
export type SetPromise = "fast" | "safe";

export interface WorldOptions {
  readonly kinds?: readonly Kind[];
  /** Durability mode of all replica sets. */
  readonly promise?: SetPromise;
}

/** Three hosts on an isolated network with one replica set per engine under load, and an event timeline. */
export class World implements AsyncDisposable {
  readonly hosts: DatabaseHost[] = [];
  readonly sets = new Map<Kind, UsedSet>();
  /** Number of active faults that heal after a fixed time. */
  faults = 0;
  readonly #bed: Bed;
  readonly #stack: AsyncDisposableStack;
  readonly #startedMs = Date.now();
  readonly #events: { readonly atMs: number; readonly text: string }[] = [];
  #cuts: (readonly (readonly [number, number])[])[] = [];

  private constructor(bed: Bed, stack: AsyncDisposableStack) {
    this.#bed = bed;
    this.#stack = stack;
  }

  static async create(random: Prng): Promise<World> {
    const stack = new AsyncDisposableStack();
    return new World(stack.use(await Bed.create(random)), stack);
  }

  get network(): Network {
    return this.#bed.network;
  }

  get agents(): readonly AgentProcess[] {
    return this.#bed.agents;
  }

  readonly tell = (text: string, atMs = Date.now()): void => {
    this.#events.push({ atMs, text });
  };

  /** Recorded events in chronological order, with seconds since the start. */
  get story(): string {
    return this.#events
      .toSorted((one, other) => one.atMs - other.atMs)
      .map(({ atMs, text }) => `${((atMs - this.#startedMs) / 1000).toFixed(3).padStart(8)} ${text}`)
      .join("\n");
  }

  /** Returns the primary's host for role 0, or one of the other hosts for roles 1 and 2. */
  hostOf(kind: Kind, role: 0 | 1 | 2): DatabaseHost {
    const master = this.sets.get(kind)?.master.host;
    const order = this.hosts.toSorted((a, b) => Number(b.agent === master) - Number(a.agent === master));
    return order[role] as DatabaseHost;
  }

  /** Drops all traffic on these network paths. Returns a function that restores those no other fault blocks. */
  async cut(
    paths: readonly (readonly [from: DatabaseHost, to: DatabaseHost])[],
  ): Promise<() => Promise<void>> {
    const own = paths.map(([from, to]) => [from.number, to.number] as const);
    this.#cuts = [...this.#cuts, own];
    await this.network.setCuts(this.#cuts.flat());
    return async () => {
      this.#cuts = this.#cuts.filter((cuts) => cuts !== own);
      await this.network.setCuts(this.#cuts.flat());
    };
  }

  /** Saves the timeline and all agent and database logs for debugging. Returns their directory. */
  async keep(name: string): Promise<string> {
    const folder = await mkdtemp(join(tmpdir(), `muster-databases-${name}-`));
    await writeFile(join(folder, "story"), `${this.story}\n`);
    for (const { agent, databases } of this.hosts) {
      await writeFile(join(folder, `${agent.name}.log`), agent.output);
      const isPlain = async (path: string): Promise<boolean> => !(await stat(path)).isFIFO();
      const kept = { recursive: true, filter: isPlain };
      await cp(join(agent.dir, "engines"), join(folder, `${agent.name}-engines`), kept).catch(
        () => undefined,
      );
      for (const { name: database, workDir } of databases) {
        const said = await readFile(join(workDir, "output.log"), "utf8").catch(String);
        await writeFile(join(folder, `${database}.log`), said);
        // A data file that an engine rejects is the best evidence. Files may change or vanish during the copy.
        await cp(workDir, join(folder, database), { recursive: true }).catch(() => undefined);
      }
    }
    return folder;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  /** Starts the cluster and resolves once clients are writing to all replica sets. */
  async start({ kinds = KINDS, promise = "fast" }: WorldOptions): Promise<void> {
    const { network } = this.#bed;
    for (let number = 1; number <= SIZE; number += 1) {
      const agent = await this.#bed.add();
      const databases = declareDatabases(agent, agent.address, PORTS, kinds);
      const host = new DatabaseHost({ network, tell: this.tell }, { agent, number, databases });
      this.hosts.push(this.#stack.use(host));
    }
    const databases = this.hosts.flatMap((host) => host.databases);
    const addresses = databases.map(({ address }) => address);
    const portOf = ({ agent }: DatabaseHost): string => `${agent.address}:${SET_PORT}`;
    await Promise.all(this.hosts.map((host) => host.start([...addresses, portOf(host)])));
    await formCluster(this.agents);
    const [asked] = this.agents as [AgentProcess];
    await asked.post("/api/v1/zone", { name: "zone" });
    for (const kind of kinds) {
      const own = databases.filter((database) => database.kind === kind);
      const uuids = await detected(asked, own);
      await stageSet(asked, own, uuids, { cfg: CFG[kind], promise });
      const keeper = this.#stack.use(await doorkeeper(kind));
      const members = own.map((database, at) => {
        const doors = this.hosts.map((host) => keeper.open(host.doorTo(database.address)));
        return { ...database, uuid: uuids[at] ?? "", doors };
      });
      const tell = (text: string): void => this.tell(text);
      const atPort = kind === "redis" && promise === "safe";
      const ports = atPort ? this.hosts.map((host) => keeper.openSet(host.doorTo(portOf(host)))) : [];
      this.sets.set(kind, this.#stack.use(new UsedSet(keeper, members, { tell, promise, ports })));
    }
    const applied = await asked.post("/api/v1/version", undefined);
    if (applied.status !== 200) throw new Error(`the version was not applied: ${applied.text}`);
    const redis = this.sets.get("redis");
    if (redis?.promise === "safe") await openPort(asked, redis);
    await Promise.all([...this.sets.values()].map((set) => set.start(() => this.#keepsPromise(set))));
  }

  /** Waits until the replica set accepts writes or its status reports the given reason. */
  async goesOnOrSaysWhy(set: UsedSet, why: string): Promise<void> {
    const before = set.acknowledged.length;
    let lateMs = performance.now() + SAID_MS_MAX;
    while (set.acknowledged.length < before + GOES_ON) {
      for (const agent of this.agents) {
        const status = await agent.call("/api/v1/replicaset/status", { auth: AUTH }).catch(() => null);
        if (status?.text.includes(why) === true) return this.tell(`the status says: ${why}`);
      }
      if (this.faults > 0) lateMs = performance.now() + SAID_MS_MAX;
      if (performance.now() > lateMs)
        throw new Error(`nobody takes writes, and the status does not say that ${why}`);
      await pause(200);
    }
    this.tell("writes go on");
  }

  async #keepsPromise({ promise, members }: UsedSet): Promise<boolean> {
    const { json } = await (this.agents[0] as AgentProcess).get("/api/v1/replicaset/status");
    const { cluster } = (json?.data ?? {}) as Static<typeof ReplicaSetStatus>;
    const uuids = members.map(({ uuid }) => uuid);
    return cluster.storages.find(({ uuid }) => uuids.includes(uuid))?.promise?.holds === promise;
  }
}

/** Assigns the replica set's proxy port and waits for the job to succeed. */
async function openPort(asked: AgentProcess, { members }: UsedSet): Promise<void> {
  const { databases } = (await asked.get("/muster/v1/databases")).json as DatabaseList;
  const set = databases.find(({ uuid }) => uuid === members[0]?.uuid)?.replicaset;
  const change = { method: "PATCH", auth: AUTH, body: { port: SET_PORT } };
  await asked.until("the set has a port", async () => {
    const ordered = await asked.call(`/muster/v1/databases/sets/${set}`, change);
    if (ordered.status !== 202) return false;
    let status = "running";
    await asked.until("the job has ended", async () => {
      ({ status } = (await asked.get(`/muster/v1/jobs/${ordered.json.job}`)).json);
      return /success|error/.test(status);
    });
    return status === "success";
  });
}
