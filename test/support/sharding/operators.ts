import { randomUUID } from "node:crypto";

import { expect, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { savingManifest, commandsOf, printed } from "#test/support/manual/doc-commands.ts";

/** Three hosts. The operator and the client are on the first, and the last gets lost. */
export interface ShardingHosts {
  readonly members: readonly { readonly name: string; readonly address: string }[];
  /** The first agent's Unix socket. */
  readonly socket: string;
  readonly application: string;
  readonly run: (script: string) => Promise<string>;
  /** Silences the last host without closing its connections. */
  lose(): Promise<unknown>;
  bringBack(): Promise<void>;
  restartAll(): Promise<unknown>;
}

/** One way to manage the shards `shard1` to `shard3`. */
export interface Operator {
  /** Sets up two shards and two routers. Returns the URI for clients. */
  setUp(): Promise<string>;
  /** Adds the third shard with weight 2. It and the first get their primaries on the last host. */
  addThird(): Promise<void>;
  removeFirst(): Promise<unknown>;
}

const [DRAIN, DELETE] = commandsOf(printed("SHARDING", "muster sharding drain"), 2);
export { DRAIN };

/** Follows docs/guides/SHARDING.md. */
export function manualOperator({ run, members, application }: ShardingHosts): Operator {
  const show = async (name: string) =>
    JSON.parse(await run(`muster databases show ${name} --json`)) as DatabaseAccess;
  return {
    async setUp() {
      await run(`cat >shop.lua <<'END'\n${application}\nEND`);
      await run(savingManifest("SHARDING", "shard1") + printed("SHARDING", "muster apply"));
      await run("sed 's/max_sending/disbalance_threshold: 0, &/' cluster.yaml | muster apply -f -");
      const { user, password, port } = await show("items");
      return `${user}:${password}@${members[0]?.address}:${port}`;
    },
    async addThird() {
      await run(
        "echo 'p@ss/word:1' >new; muster databases logins rotate shard2 --grace 0 --new-password-file new",
      );
      // No bucket moves before the switchovers, which can outlast all moves.
      await run(
        `${savingManifest("SHARDING", "shard3")}sed 's/weight: 2/weight: 0/' cluster.yaml | muster apply -f -`,
      );
      const last = members.at(-1)?.name;
      for (const name of ["shard1", "shard3"])
        if ((await show(name)).nodes[0]?.host !== last)
          await run(`muster databases switchover ${name} --to ${last}`);
      await run("muster apply -f cluster.yaml");
    },
    removeFirst: () => run(DELETE),
  };
}

const NODES = ["router", "shard1", "shard2", "shard3"];
const FIRST_PORT = 3300;
const LOGIN = "shop:Selling-1";

/** The `engines` setting that `referenceOperator` needs on each host. */
export function declaredNodes(address: string, directory: string): object[] {
  return NODES.map((name, i) => ({
    engine: "tarantool",
    name,
    work_dir: `${directory}/${name}`,
    listen: `${address}:${FIRST_PORT + i}`,
  }));
}

/** Uses the calls of the Orchestrator API reference, with declared nodes and dedicated routers. */
export function referenceOperator({ run, members, socket, application }: ShardingHosts): Operator {
  const first = randomUUID();
  let nodes: { uuid: string; hostname: string; name: string }[] = [];
  const call = async (method: string, path: string, body?: object): Promise<unknown> => {
    const input = body === undefined ? "" : `-d @- <<'END'\n${JSON.stringify(body)}\nEND`;
    const text = await run(
      `curl -sS --unix-socket ${socket} -X ${method} http://localhost/api/v1/${path} ${input}`,
    );
    const { status, data } = JSON.parse(text) as { status: boolean; data: unknown };
    if (!status) throw new Error(text);
    return data;
  };
  const named = (name: string) => nodes.filter((node) => node.name === name);
  const addShard = (name: string, primary: number, more: object) => {
    const replicaset = named(name).map(({ uuid, hostname }) => ({
      uuid,
      master: hostname === members[primary]?.name,
    }));
    return call("POST", "replicaset", { name, promise: "safe", replicaset, ...more });
  };
  return {
    async setUp() {
      await vi.waitFor(async () => {
        nodes = (await call("GET", "registry/nodes/new")) as typeof nodes;
        expect(named("router")).toHaveLength(members.length);
      });
      for (const [i, { name: host, address }] of members.entries()) {
        await call("POST", "zone", { name: host });
        for (const [n, name] of NODES.entries()) {
          const uuid = named(name).find(({ hostname }) => hostname === host)?.uuid;
          const uri = `${address}:${FIRST_PORT + n}`;
          await call("POST", "registry/node", {
            uuid,
            uri,
            zone_id: i + 1,
            user: LOGIN,
            repl_user: "copier:Copying-1",
          });
          if (name === "router" && i < 2) await call("POST", "routers", { uuid });
        }
      }
      await call("POST", "zones/weights", {
        weights: { 1: { 2: 1, 3: 2 }, 2: { 1: 1, 3: 1 }, 3: { 1: 2, 2: 1 } },
      });
      await addShard("shard1", 2, { uuid: first });
      await addShard("shard2", 1, {});
      await call("POST", "sharding/cfg", {
        application,
        rebalancer_max_sending: 10,
        rebalancer_disbalance_threshold: 0,
      });
      await call("POST", "version");
      return `${LOGIN}@${members[0]?.address}:${FIRST_PORT}`;
    },
    async addThird() {
      await addShard("shard3", 2, { weight: 2 });
      await call("POST", "version");
    },
    async removeFirst() {
      const { version } = (await call("POST", "version")) as { version: number };
      await call("DELETE", `replicaset/${first}`);
      return call("POST", "version").catch(async (error: unknown) => {
        await call("POST", `version/${version}/rollback`);
        throw error;
      });
    },
  };
}
