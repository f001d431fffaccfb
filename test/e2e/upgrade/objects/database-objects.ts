import { join } from "node:path";

import { expect, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient, TarantoolClient } from "#test/integration/engines/database-clients.ts";
import type { Kind } from "#test/support/database-hosts.ts";
import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";

import { LONG, type OldCluster } from "./old-cluster.ts";
import type { TestObject } from "./test-object.ts";

type Login = typeof APPLICATION;

/** Writes a key, or reads it back. */
async function useKey(
  use: "write" | "read",
  engine: string | null,
  address: string,
  login: Login,
): Promise<void> {
  await using client = engine === "redis" ? new RedisClient(login) : await TarantoolClient.start(login);
  await vi.waitFor(async () => {
    if (use === "write") await client.write(address, "key", "kept");
    else expect(await client.read(address, "key")).toBe("kept");
  }, LONG);
}

/** A database that the cluster places. It has a key, and takes writes at its proxy port after the upgrade. */
function managed(name: string, ...commands: readonly string[]): Pick<TestObject, "create" | "check"> {
  const useProxy = async (cluster: OldCluster, use: "write" | "read") => {
    const { engine, port, user, password }: DatabaseAccess = await cluster.request(
      "GET",
      `/muster/v1/databases/sets/${name}`,
    );
    await useKey(use, engine, `${cluster.hosts[0].address}:${port}`, {
      name: user ?? "",
      password: password ?? "",
    });
  };
  return {
    async create(cluster) {
      for (const command of commands) await cluster.muster(`databases ${command}`);
      await useProxy(cluster, "write");
    },
    async check(cluster) {
      await useProxy(cluster, "read");
      await useProxy(cluster, "write");
    },
  };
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

  useKey(cluster: OldCluster, use: "write" | "read"): Promise<void> {
    return useKey(use, this.#engine, this.#nodeOn(cluster.hosts[0]).listen, APPLICATION);
  }

  #nodeOn({ name, address }: AgentProcess): { name: string; listen: string } {
    return { name: `${this.#name}-${name}`, listen: `${address}:${this.#port}` };
  }
}

/** A replica set that is assembled by hand, and has a key. */
function assembled(database: Declared): Pick<TestObject, "hostSettings" | "create" | "check"> {
  return {
    hostSettings: (host, cluster) => database.hostSettings(host, cluster),
    async create(cluster) {
      await database.stageSet(cluster);
      await cluster.request("POST", "/api/v1/version");
      await database.useKey(cluster, "write");
    },
    check: (cluster) => database.useKey(cluster, "read"),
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
    name: "a safe Redis with a backup",
    since: "0.3.0",
    ...managed("ledger", "create ledger --promise safe --port 10003", "backup ledger"),
  },
  {
    name: "a safe Tarantool",
    since: "0.3.0",
    ...managed("orders", "create orders --engine tarantool --promise safe --memory 64M --port 10004"),
  },
  {
    name: "a single Redis from the manifest",
    since: "0.4.0",
    manifest: {
      databases: { shop: { replicas: 1, memory: "64M", options: { "maxmemory-policy": "allkeys-lru" } } },
    },
    ...managed("shop"),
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
