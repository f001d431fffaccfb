import { cp, mkdtemp, readFile, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { Static } from "typebox";

import { AUTH, formCluster, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import {
  declareDatabases,
  waitForDetection,
  KINDS,
  stageSet,
  type Database,
  type Kind,
} from "#test/support/database-hosts.ts";
import { pause } from "#test/faults/netns/load-generator.ts";
import { NetnsHarness } from "#test/faults/netns/harness.ts";
import type { Network } from "#test/faults/netns/network.ts";
import type { DatabaseList } from "#shared/contract/databases.ts";
import type { ReplicaSetStatus } from "#shared/contract/tarantool-orchestrator.ts";
import type { Prng } from "#shared/lib/prng.ts";

import { Applications } from "./applications.ts";
import { createClientFactory } from "./clients.ts";
import { DatabaseHost } from "./host.ts";
import { ReplicaSetLoad } from "./replica-set-load.ts";
import { createPostgres, POSTGRES_CLIENTS } from "./postgres.ts";
import type { TrialKind } from "./trial-engines.ts";

const PORTS = { tarantool: 3301, redis: 6379 };
/** Port on every host that proxies to the Redis primary. */
const SET_PORT = 10_000;
const SIZE = 3;
/** Disk size for the agent and its databases, including their on-disk copies of the data. */
const DISK_MIB = { usual: 320, withPostgres: 900 };
/** Time allowed, after all other faults end, for writes to resume or the status to report why they fail. */
const STATUS_TIMEOUT_MS = 60_000;
/** Number of new acknowledged writes that shows that writing has resumed. */
const PROGRESS_WRITES_MIN = 10;

/** Memory limits low enough for a client to reach. */
const CFG: Readonly<Record<Kind, object>> = {
  tarantool: { memtx_memory: 48 * 1024 * 1024 },
  redis: { maxmemory: "24mb", "maxmemory-policy": "noeviction" },
};

/** Redis acknowledges before it replicates, so `safe` holds only through the replica set's proxy port. */
export type DurabilityMode = "fast" | "safe";

export interface DatabaseFaultOptions {
  readonly kinds?: readonly TrialKind[];
  /** Durability mode of all replica sets. */
  readonly promise?: DurabilityMode;
}

/** Three hosts on an isolated network with one replica set per engine under load, applications, and an event timeline. */
export class DatabaseFaultHarness implements AsyncDisposable {
  readonly hosts: DatabaseHost[] = [];
  readonly sets = new Map<TrialKind, ReplicaSetLoad>();
  readonly applications: Applications;
  /** Number of active faults that heal after a fixed time. */
  faults = 0;
  readonly #harness: NetnsHarness;
  readonly #stack: AsyncDisposableStack;
  readonly #startedMs = Date.now();
  readonly #events: { readonly atMs: number; readonly text: string }[] = [];
  #nodes: DatabaseList["databases"] = [];
  #cuts: (readonly (readonly [number, number])[])[] = [];

  private constructor(harness: NetnsHarness, stack: AsyncDisposableStack, applications: Applications) {
    this.#harness = harness;
    this.applications = applications;
    this.#stack = stack;
  }

  static async create(random: Prng): Promise<DatabaseFaultHarness> {
    const stack = new AsyncDisposableStack();
    const directory = await mkdtemp(join(tmpdir(), "muster-applications-"));
    stack.defer(() => rm(directory, { recursive: true }));
    return new DatabaseFaultHarness(
      stack.use(await NetnsHarness.create(random)),
      stack,
      new Applications(directory),
    );
  }

  get network(): Network {
    return this.#harness.network;
  }

  get agents(): readonly AgentProcess[] {
    return this.#harness.agents;
  }

  readonly record = (text: string, atMs = Date.now()): void => {
    this.#events.push({ atMs, text });
  };

  /** Recorded events in chronological order, with seconds since the start. */
  get timeline(): string {
    return this.#events
      .toSorted((one, other) => one.atMs - other.atMs)
      .map(({ atMs, text }) => `${((atMs - this.#startedMs) / 1000).toFixed(3).padStart(8)} ${text}`)
      .join("\n");
  }

  /** Returns the primary's host for role 0, or one of the other hosts for roles 1 and 2. */
  hostOf(kind: TrialKind, role: 0 | 1 | 2): DatabaseHost {
    const primary = this.sets.get(kind)?.master.host;
    const order = this.hosts.toSorted((a, b) => Number(b.agent === primary) - Number(a.agent === primary));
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
  async saveArtifacts(name: string): Promise<string> {
    const directory = await mkdtemp(join(tmpdir(), `muster-databases-${name}-`));
    await writeFile(join(directory, "story"), `${this.timeline}\n`);
    for (const { agent, databases } of this.hosts) {
      await writeFile(join(directory, `${agent.name}.log`), agent.output);
      const isPlain = async (path: string): Promise<boolean> => !(await stat(path)).isFIFO();
      const copyOptions = { recursive: true, filter: isPlain };
      await cp(join(agent.dir, "engines"), join(directory, `${agent.name}-engines`), copyOptions).catch(
        () => undefined,
      );
      for (const { name: database, workDir } of databases) {
        const output = await readFile(join(workDir, "output.log"), "utf8").catch(String);
        await writeFile(join(directory, `${database}.log`), output);
        // A data file that an engine rejects is the best evidence. Files may change or vanish during the copy.
        await cp(workDir, join(directory, database), { recursive: true }).catch(() => undefined);
      }
    }
    return directory;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  /** Starts the cluster and resolves once clients are writing to all replica sets. */
  async start({ kinds = KINDS, promise: durability = "fast" }: DatabaseFaultOptions): Promise<void> {
    const { network } = this.#harness;
    const declared = kinds.filter((kind) => kind !== "postgres");
    const hasPostgres = kinds.includes("postgres");
    const databases: Database[] = [];
    for (let number = 1; number <= SIZE; number += 1) {
      const agent = await this.#harness.add();
      await this.applications.offerOn(agent);
      const own = declareDatabases(agent, agent.address, PORTS, declared);
      databases.push(...own);
      const host = new DatabaseHost({ network, record: this.record }, { agent, number, databases: own });
      this.hosts.push(this.#stack.use(host));
    }
    const portOf = ({ agent }: DatabaseHost): string => `${agent.address}:${SET_PORT}`;
    await Promise.all(
      this.hosts.map((host) => host.start(hasPostgres ? DISK_MIB.withPostgres : DISK_MIB.usual)),
    );
    await formCluster(this.agents);
    const [apiAgent] = this.agents as [AgentProcess];
    const created = hasPostgres ? await createPostgres(this.agents, durability) : [];
    const addresses = [...databases, ...created].map(({ address }) => address);
    await Promise.all(this.hosts.map((host) => host.relayTo([...addresses, portOf(host)])));
    if (hasPostgres) this.#addPostgres(created, durability);
    await apiAgent.post("/api/v1/zone", { name: "zone" });
    for (const kind of declared) {
      const own = databases.filter((database) => database.kind === kind);
      const uuids = await waitForDetection(apiAgent, own);
      // A Redis becomes safe together with its port.
      await stageSet(apiAgent, own, uuids, {
        cfg: CFG[kind],
        promise: kind === "redis" ? "fast" : durability,
      });
      const clientFactory = this.#stack.use(await createClientFactory(kind));
      const members = own.map((database, at) => {
        const clients = this.hosts.map((host) => clientFactory.open(host.socketFor(database.address)));
        return { ...database, uuid: uuids[at] ?? "", clients };
      });
      const record = (text: string): void => this.record(text);
      const atPort = kind === "redis" && durability === "safe";
      const ports = atPort
        ? this.hosts.map((host) => clientFactory.openProxy(host.socketFor(portOf(host))))
        : [];
      this.sets.set(
        kind,
        this.#stack.use(new ReplicaSetLoad(clientFactory, members, { record, promise: durability, ports })),
      );
    }
    const applied = await apiAgent.post("/api/v1/version", undefined);
    if (applied.status !== 200 && declared.length > 0)
      throw new Error(`the version was not applied: ${applied.text}`);
    const redis = this.sets.get("redis");
    if (redis?.promise === "safe") await openPort(apiAgent, redis);
    await Promise.all([...this.sets.values()].map((set) => set.start(() => this.#meetsDurability(set))));
    await this.applications.create(apiAgent);
    this.#stack.defer(await this.applications.startClient(network));
    ({ databases: this.#nodes } = (await apiAgent.get("/muster/v1/databases")).json as DatabaseList);
  }

  /** Returns what status calls a replica set. */
  nameOf({ members }: ReplicaSetLoad): string {
    const { called, replicaset } = this.#nodes.find(({ uuid }) => uuid === members[0]?.uuid) ?? {};
    return called ?? replicaset ?? "";
  }

  /** Waits until the replica set accepts writes or its status reports the given reason. */
  async waitForWritesOrReason(set: ReplicaSetLoad, why: string): Promise<void> {
    const before = set.acknowledged.length;
    let deadlineMs = performance.now() + STATUS_TIMEOUT_MS;
    while (set.acknowledged.length < before + PROGRESS_WRITES_MIN) {
      for (const agent of this.agents) {
        const status = await agent.call("/api/v1/replicaset/status", { auth: AUTH }).catch(() => null);
        if (status?.text.includes(why) === true) return this.record(`the status says: ${why}`);
      }
      if (this.faults > 0) deadlineMs = performance.now() + STATUS_TIMEOUT_MS;
      if (performance.now() > deadlineMs)
        throw new Error(`nobody takes writes, and the status does not say that ${why}`);
      await pause(200);
    }
    this.record("writes go on");
  }

  #addPostgres(replicas: Awaited<ReturnType<typeof createPostgres>>, promise: DurabilityMode): void {
    const members = replicas.map((replica, at) => {
      this.hosts[at]?.databases.push(replica);
      const clients = this.hosts.map((host) => POSTGRES_CLIENTS.open(host.socketFor(replica.address)));
      return { ...replica, clients };
    });
    const load = new ReplicaSetLoad(POSTGRES_CLIENTS, members, { record: this.record, promise });
    this.sets.set("postgres", this.#stack.use(load));
  }

  async #meetsDurability({ promise: durability, members }: ReplicaSetLoad): Promise<boolean> {
    const { json } = await (this.agents[0] as AgentProcess).get("/api/v1/replicaset/status");
    const { cluster } = (json?.data ?? {}) as Static<typeof ReplicaSetStatus>;
    const uuids = members.map(({ uuid }) => uuid);
    return cluster.storages.find(({ uuid }) => uuids.includes(uuid))?.promise?.holds === durability;
  }
}

/** Assigns the replica set's proxy port and waits for the job to succeed. */
async function openPort(apiAgent: AgentProcess, { members }: ReplicaSetLoad): Promise<void> {
  const { databases } = (await apiAgent.get("/muster/v1/databases")).json as DatabaseList;
  const set = databases.find(({ uuid }) => uuid === members[0]?.uuid)?.replicaset;
  const change = { method: "PATCH", auth: AUTH, body: { port: SET_PORT, durability: "safe" } };
  await apiAgent.until("the set has a port", async () => {
    const ordered = await apiAgent.call(`/muster/v1/databases/sets/${set}`, change);
    if (ordered.status !== 202) return false;
    let status = "running";
    await apiAgent.until("the job has ended", async () => {
      ({ status } = (await apiAgent.get(`/muster/v1/jobs/${ordered.json.job}`)).json);
      return /success|error/.test(status);
    });
    return status === "success";
  });
}
