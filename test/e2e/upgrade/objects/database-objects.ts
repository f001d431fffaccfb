import { join } from "node:path";

import { expect, vi } from "vitest";

import type { BackupList } from "#shared/contract/databases.ts";
import type { Kind } from "#test/support/database-hosts.ts";
import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";

import { connectTo, connectToProxy, type DatabaseClient } from "./database-client.ts";
import { LONG, type OldCluster } from "./old-cluster.ts";
import type { TestObject } from "./test-object.ts";

/** The key that each database has. */
const [KEY, VALUE] = ["key", "kept"];

async function writeKey(connecting: Promise<DatabaseClient>, value = VALUE): Promise<void> {
  await using client = await connecting;
  await vi.waitFor(() => client.write(KEY, value), LONG);
}

async function expectKey(connecting: Promise<DatabaseClient>): Promise<void> {
  await using client = await connecting;
  await vi.waitFor(async () => expect(await client.read(KEY)).toBe(VALUE), LONG);
}

type Steps = Pick<TestObject, "create" | "check" | "checkData" | "restore">;

/** A database that the cluster places. It has a key and a backup, and takes writes at its proxy port. */
function managed(name: string, ...commands: readonly string[]): Steps {
  const check = async (cluster: OldCluster) => {
    await expectKey(connectToProxy(cluster, name));
    await writeKey(connectToProxy(cluster, name));
  };
  return {
    async create(cluster) {
      for (const command of commands) await cluster.muster(`databases ${command}`);
      await writeKey(connectToProxy(cluster, name));
      await cluster.muster(`databases backup ${name}`);
    },
    check,
    checkData: check,
    async restore(cluster) {
      const { backups }: BackupList = JSON.parse(await cluster.muster("databases backups --json"));
      const { id } = backups.findLast(({ node }) => node === name) ?? expect.fail("no backup is listed");
      await writeKey(connectToProxy(cluster, name), "changed");
      await cluster.muster(`databases restore ${name} ${id} --force`);
      await expectKey(connectToProxy(cluster, name));
    },
  };
}

/** Adds the check of whether a database's port is private. */
function withPort(port: "private" | "published", name: string, steps: Steps): Steps {
  const check = async (cluster: OldCluster) => {
    await steps.check?.(cluster);
    const { private_port: isPrivate } = await cluster.request("GET", `/muster/v1/databases/sets/${name}`);
    expect(isPrivate ? "private" : "published").toBe(port);
  };
  return { ...steps, check, checkData: check };
}

/** A database in the settings of some hosts. Its nodes are named `NAME-HOST`. */
class Declared {
  readonly #name: string;
  readonly #engine: Kind;
  readonly #port: number;
  readonly #hostCount: number;

  constructor(name: string, engine: Kind, port: number, hostCount: number) {
    this.#name = name;
    this.#engine = engine;
    this.#port = port;
    this.#hostCount = hostCount;
  }

  hostSettings(host: AgentProcess, cluster: OldCluster, more: object = {}) {
    const { name, listen } = this.#nodeOn(host);
    const entry = { engine: this.#engine, name, listen, work_dir: join(host.dir, this.#name), ...more };
    return { MUSTER_ENGINES: cluster.hosts.indexOf(host) < this.#hostCount ? [entry] : [] };
  }

  /** Registers the nodes in a zone of their own, and returns their UUIDs. */
  async register(cluster: OldCluster): Promise<string[]> {
    const zone = await cluster.request("POST", "/api/v1/zone", { name: this.#name });
    const logins = { user: `${APPLICATION.name}:${APPLICATION.password}`, repl_user: "copier:a-long-secret" };
    const nodes = cluster.hosts.slice(0, this.#hostCount).map(async (host) => {
      const { name, listen } = this.#nodeOn(host);
      const uuid = await vi.waitFor(async () => {
        const detected: { name: string; uuid: string }[] = (
          await cluster.request("GET", "/api/v1/registry/nodes/new")
        ).data;
        return detected.find((node) => node.name === name)?.uuid ?? expect.fail(`${name} is not detected`);
      }, LONG);
      await cluster.request("POST", "/api/v1/registry/node", {
        uuid,
        zone_id: zone.data.id,
        uri: listen,
        ...logins,
      });
      return uuid;
    });
    return Promise.all(nodes);
  }

  /** Registers the nodes, and stages a replica set whose primary is on the first host. */
  async stageSet(cluster: OldCluster): Promise<void> {
    const replicaset = (await this.register(cluster)).map((uuid, at) => ({ uuid, master: at === 0 }));
    await cluster.request("POST", "/api/v1/replicaset", { replicaset });
  }

  connect(cluster: OldCluster): Promise<DatabaseClient> {
    const addresses = cluster.hosts.slice(0, this.#hostCount).map((host) => this.#nodeOn(host).listen);
    return connectTo(this.#engine, addresses, APPLICATION);
  }

  #nodeOn({ name, address }: AgentProcess): { name: string; listen: string } {
    return { name: `${this.#name}-${name}`, listen: `${address}:${this.#port}` };
  }
}

/** A replica set that is assembled by hand, and has a key. */
function assembled(database: Declared): Pick<TestObject, "hostSettings"> & Steps {
  return {
    hostSettings: (host, cluster) => database.hostSettings(host, cluster),
    async create(cluster) {
      await database.stageSet(cluster);
      await cluster.request("POST", "/api/v1/version");
      await writeKey(database.connect(cluster));
    },
    check: (cluster) => expectKey(database.connect(cluster)),
    checkData: (cluster) => expectKey(database.connect(cluster)),
  };
}

const ROUTER = new Declared("router", "tarantool", 7002, 1);
const STAGED = new Declared("staged", "redis", 7003, 2);
const STOPPED = new Declared("stopped", "redis", 7004, 1);

/** The databases. Applying the topology applies all staged changes, so those come last. */
export const DATABASE_OBJECTS: readonly TestObject[] = [
  {
    name: "a fast Redis with a read port",
    since: "0.3.0",
    ...managed("cache", "create cache --memory 64M --port 10001", "change cache --read-port 10002"),
  },
  {
    name: "a safe Redis",
    since: "0.3.0",
    ...managed("ledger", "create ledger --durability safe --port 10003"),
  },
  {
    name: "a safe Tarantool",
    since: "0.3.0",
    ...managed("orders", "create orders --engine tarantool --durability safe --memory 64M --port 10004"),
  },
  {
    name: "a single Redis from the manifest",
    since: "0.4.0",
    manifest: {
      databases: { shop: { replicas: 1, memory: "64M", options: { "maxmemory-policy": "allkeys-lru" } } },
    },
    ...withPort("private", "shop", managed("shop")),
  },
  {
    name: "a PostgreSQL",
    since: "0.6.0",
    ...withPort(
      "published",
      "books",
      managed("books", "create books --engine postgres --replicas 2 --memory 256M --disk 1G --port 10005"),
    ),
  },
  {
    name: "a Redis that is fast by choice",
    since: "0.7.0",
    ...managed("scores", "create scores --durability fast --memory 64M --port 10006"),
  },
  { name: "a declared Redis", since: "0.2.0", ...assembled(new Declared("sessions", "redis", 7000, 2)) },
  { name: "a declared Tarantool", since: "0.2.0", ...assembled(new Declared("items", "tarantool", 7001, 2)) },
  {
    name: "a router, and sharding",
    since: "0.2.0",
    hostSettings: (host, cluster) => ROUTER.hostSettings(host, cluster),
    async create(cluster) {
      await cluster.muster(`routers add ${(await ROUTER.register(cluster)).join(" ")}`);
      await cluster.muster("sharding set --buckets 100");
      await cluster.request("POST", "/api/v1/version");
    },
  },
  {
    name: "a declared Redis that its operator has not started",
    since: "0.2.0",
    hostSettings: (host, cluster) => STOPPED.hostSettings(host, cluster, { managed: false }),
  },
  {
    name: "a staged replica set, and a staged option",
    since: "0.2.0",
    hostSettings: (host, cluster) => STAGED.hostSettings(host, cluster),
    async create(cluster) {
      await STAGED.stageSet(cluster);
      await cluster.muster("nodes cfg items-host-1 readahead=32640");
    },
  },
];
