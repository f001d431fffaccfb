import { describe, expect, test } from "vitest";

import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { decryptLogin, encryptLogin } from "#agent/credentials/database-node-login-encryption.ts";
import { ReplicaSetCreator } from "#agent/databases/tasks/provision-replica-set.ts";
import { findLostReplicas } from "#shared/databases/plans/lost-replicas.ts";
import { databaseSteps, type DatabaseOrder } from "#shared/databases/plans/plan-dispatch.ts";
import { HOST_TASK, type HostedDatabase } from "#shared/databases/plans/provisioning-tasks.ts";
import type { Plan } from "#shared/databases/plans/provision-replica-set.ts";
import type { SetChange } from "#shared/databases/plans/update-replica-set.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { appliedConfiguration, appliedContent } from "#shared/registry/queries/database-config.ts";
import { holdsClearLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import {
  LOGIN_FIELDS,
  type LoginField,
  type RegisteredNode,
} from "#shared/registry/records/database-node.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";
import { stagedConfiguration } from "#shared/registry/queries/staged-configuration.ts";

// Runs each of muster's own changes of a database through the real plans, tasks, cipher and reducers, on a cluster with each
// kind of staged change. A cluster on which the change is staged only afterwards is the reference for both sides.

const MIB = 2 ** 20;
const KEY = LoginKey.generate();
const encrypt = (login: string, node: string, field: LoginField = "user") =>
  encryptLogin(login, node, field, KEY);

function open(node: RegisteredNode): RegisteredNode {
  const logins = LOGIN_FIELDS.flatMap((field) => {
    const result = node[field] && decryptLogin(node, field, node[field], new Map([[KEY.id, KEY]]));
    if (result && !("login" in result)) throw new Error(`the ${field} of ${node.uuid} is unreadable`);
    return result ? [[field, result.login] as const] : [];
  });
  return { ...node, ...Object.fromEntries(logins) };
}

const inClearText = (config: Configuration) => ({ ...config, nodes: config.nodes.map(open) });

/** Five hosts and the Redis `shop`, with the replicas `a`, `b` and `c`. The primary has failed over from `a` to `b`. */
class Cluster {
  readonly log;

  constructor(set: Partial<CommandOf<"replicaset.create">> = {}) {
    this.log = withReplicaSet(["a", "b", "c"], {
      hosts: 5,

      engine: "redis",
      nodeOf: (uuid) => ({ cfg: { maxmemory: 64 * MIB }, sealed_user: encrypt("shop:first", uuid) }),
      set: { name: "shop", port: 10_000, copies: 3, ...set },
    });
    this.log.must({ type: "authority.set", certificate: "certificate", key: "key" });
    this.#declare("peer-5", { uuid: "spare", name: "spare" });
    this.log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
    this.log.must({ type: "master.release", ...this.#term, next: "b", version: 1 });
    this.log.must({ type: "master.released", ...this.#term, position: "1" });
    this.log.must({ type: "master.writes", ...this.#term });
  }

  get #term() {
    return { replicaset: SET, term: this.log.state.masters.get(SET)?.term ?? 0 };
  }

  get drafted() {
    return this.log.state.replicaSets.get(SET);
  }

  get sides() {
    const { state } = this.log;
    return { applied: inClearText(appliedContent(state)), draft: inClearText(stagedConfiguration(state)) };
  }

  losePrimary(): void {
    this.log.must({ type: "master.release", ...this.#term, next: null, version: 1 });
  }

  stageSet(fields: Partial<CommandOf<"replicaset.update">>, keeps = (_node: string) => true): void {
    const { master, nodes: all = [] } = this.drafted ?? {};
    const nodes = all
      .filter(({ uuid }) => keeps(uuid))
      .map((one) => ({ ...one, master: one.uuid === master }));
    if (nodes.length > 0) this.log.must({ type: "replicaset.update", uuid: SET, nodes, ...fields });
  }

  stageNodes(fieldsOf: (node: RegisteredNode) => Partial<CommandOf<"node.update">>): void {
    for (const node of this.log.state.nodes.values())
      if (this.drafted?.nodes.some(({ uuid }) => uuid === node.uuid))
        this.log.must({ type: "node.update", uuid: node.uuid, ...fieldsOf(node) });
  }

  stageOptions(options: object): void {
    this.stageNodes(({ cfg }) => ({ cfg: { ...cfg, ...options } }));
  }

  plan(order: DatabaseOrder): Plan {
    const { liveness, report } = makeHostView();
    const host = { liveness, report: report && { ...report, engines: ["redis"] } };
    return databaseSteps(clusterViewOf(this.log, [host, host, host, host, host]), order);
  }

  change(change: Omit<SetChange, "replicaset">): Promise<void> {
    return this.run(this.plan({ what: "change_database", replicaset: SET, ...change }));
  }

  scale(count: number, lost: readonly string[] = []): Promise<void> {
    return this.run(
      this.plan({ what: "scale_database", replicaset: SET, count, uuids: ["x", "y"], lost: [...lost] }),
    );
  }

  /** Runs the steps that change the registry. */
  async run({ steps }: Plan): Promise<void> {
    for (const step of steps.filter((one) => !("only" in one))) {
      if (step.do === "fail") throw AppError.of(step.error);
      if (step.do === "commands") for (const command of step.commands) this.log.must(command);
      if (step.do !== "hosts") continue;
      for (const { peer, params } of step.tasks) {
        if (step.work === HOST_TASK) this.#declare(peer, params as HostedDatabase);
        const task = { job: 1, params, signal: new AbortController().signal, appendLog: () => {} };
        await this.#handlers.find(({ name }) => name === step.work)?.execute(task);
      }
    }
    expect([invariantViolations(this.log.state), holdsClearLogins(this.log.state)]).toEqual([[], false]);
  }

  get #handlers() {
    const { log } = this;
    const submit = async (command: Command) => {
      const { result } = log.apply(command);
      this.#electFirstPrimaries();
      return { result };
    };
    return new ReplicaSetCreator({
      registry: { state: log.state, submit, watch: () => new DisposableStack() },
      clock: { now: () => 0 },
      logins: {
        open,
        encrypt: async (login: string, node: string, _: unknown, field: LoginField) =>
          encrypt(login, node, field),
        status: () => ({}),
      },
      engines: { of: async () => [] },
    } as never).taskHandlers;
  }

  #electFirstPrimaries(): void {
    const { log } = this;
    for (const { uuid: replicaset, master: node } of appliedContent(log.state).replicaSets) {
      if (log.state.masters.has(replicaset)) continue;
      log.must({ type: "master.grant", replicaset, term: 0, node, position: null, version: 1 });
      log.must({ type: "master.writes", replicaset, term: log.state.index });
    }
  }

  #declare(peer: string, { uuid, name }: Pick<HostedDatabase, "uuid" | "name">): void {
    const { engines = [] } = this.log.state.members.get(peer) ?? {};
    this.log.must({ type: "member.update", peer, engines: [...engines, { uuid, name, engine: "redis" }] });
  }
}

const rotation = {
  action: "rotate",
  name: "shop",
  grace_ms: 1000,
  login: encrypt("shop:second", SET),
} as const;

const CHANGES: Readonly<Record<string, (cluster: Cluster) => Promise<void>>> = {
  options: (cluster) => cluster.change({ options: { hz: 20 } }),
  memory: (cluster) => cluster.change({ memory: 128 * MIB }),
  port: (cluster) => cluster.change({ port: 10_001 }),
  "read port": (cluster) => cluster.change({ read_port: 10_002 }),
  TLS: (cluster) => cluster.change({ tls: "required" }),
  durability: (cluster) => cluster.change({ promise: "safe" }),
  name: (cluster) => cluster.change({ name: "store" }),
  "sharding role": (cluster) => cluster.change({ sharding: "none" }),
  "backup interval": (cluster) => cluster.change({ backup_interval_h: 6 }),
  password: (cluster) => cluster.change({ user: encrypt("shop:second", SET) }),
  "login rotation": (cluster) => cluster.change({ login: rotation }),
  "further login": (cluster) =>
    cluster.change({ login: { action: "add", name: "bi", login: encrypt("bi:x", SET) } }),
  "scale up": (cluster) => cluster.scale(4),
  "scale down": (cluster) => cluster.scale(1),
  "replica replacement": async (cluster) => {
    const { log } = cluster;
    log.must({ type: "member.set_failed", peer: "peer-1", failed: true });
    const [found] = findLostReplicas(log.state, epochMs(log.state.at + 3_600_000));
    expect(found?.lost).toEqual(["a"]);
    await cluster.scale(found?.database.replicaCount ?? 0, found?.lost);
  },
  "forced switchover": (cluster) => {
    cluster.losePrimary();
    return cluster.run(cluster.plan({ what: "switch_database", replicaset: SET, to: "a", force: true }));
  },
  "restore of a lost database": (cluster) => {
    for (const n of [1, 2, 3]) cluster.log.must({ type: "member.update", peer: `peer-${n}`, engines: [] });
    const order = { backup: "id", from: "peer-2", replicas: { engine: "redis" as const, uuids: ["x", "y"] } };
    return cluster.run(cluster.plan({ what: "restore_database", replicaset: SET, ...order }));
  },
  "host address": async ({ log }) => {
    log.must({ type: "config.move_nodes", moves: [{ uuid: "a", from: "a:3301", to: "new:3301" }] });
  },
  "sharding settings": async ({ log }) => void log.must({ type: "sharding.change", bucket_count: 30 }),
};

const DRAFTS: Readonly<Record<string, (cluster: Cluster) => unknown>> = {
  "an eviction policy": (cluster) => cluster.stageOptions({ "maxmemory-policy": "allkeys-lru" }),
  "a replication login": (cluster) =>
    cluster.stageNodes(({ uuid }) => ({ sealed_repl_user: encrypt("repl:staged", uuid, "replUser") })),
  "a weight": (cluster) => cluster.stageSet({ weight: 3 }),
  "a zone's name": ({ log }) => log.must({ type: "zone.rename", id: 1, name: "staged" }),
  "a rebalancer option": ({ log }) =>
    log.must({ type: "sharding.set", rebalancer: { rebalancer_mode: "off" } }),
  "the deletion of the set": ({ log }) => log.must({ type: "replicaset.delete", uuid: SET }),
  "the removal of a replica": (cluster) => {
    cluster.stageSet({}, (node) => node !== "c");
    cluster.log.apply({ type: "node.unregister", uuid: "c" });
  },
  "a further replica": ({ log, drafted }) => {
    const { cfg, user, extraLogins } = open(log.state.nodes.get(drafted?.master ?? "") as RegisteredNode);
    const logins = {
      ...(typeof user === "string" && { sealed_user: encrypt(user, "spare") }),
      ...(typeof extraLogins === "string" && { extra_logins: encrypt(extraLogins, "spare", "extraLogins") }),
    };
    log.must({ type: "node.register", uuid: "spare", zone_id: 2, uri: "spare:3301", cfg, ...logins });
    log.must({ type: "replicaset.add_node", uuid: SET, node: "spare" });
  },
};

/** The order of a set's replicas depends on whether one was staged before or after another was added. */
function unordered({ replicaSets, ...config }: Configuration) {
  const sorted = replicaSets.map((set) => ({
    ...set,
    nodes: set.nodes.map((one) => JSON.stringify(one)).sort(),
  }));
  return { ...config, replicaSets: sorted };
}

describe.each(Object.entries(DRAFTS))("while %s is staged", (_draft, stage) => {
  test.each(Object.entries(CHANGES))(
    "%s: only the change is published, and the draft keeps both",
    async (_, change) => {
      const [cluster, reference] = [new Cluster(), new Cluster()];
      const before = cluster.sides.applied;
      stage(cluster);
      await change(cluster);
      await change(reference);
      const version = appliedConfiguration(reference.log.state)?.version;
      stage(reference);
      expect([version, appliedConfiguration(cluster.log.state)?.version]).toEqual([2, 2]);
      expect(cluster.sides.applied).toEqual(reference.sides.applied);
      expect(unordered(cluster.sides.draft)).toEqual(unordered(reference.sides.draft));
      // The failover left `a` as the configured primary, so only its promotion changes no field.
      if (change !== CHANGES["forced switchover"]) expect(cluster.sides.applied).not.toEqual(before);
    },
  );

  test("a deletion removes the database from both sides, and publishes nothing else", async () => {
    const cluster = new Cluster();
    const before = cluster.sides.applied;
    stage(cluster);
    await cluster.run(cluster.plan({ what: "delete_database", replicaset: SET }));
    expect(cluster.sides.applied).toEqual({ ...before, nodes: [], replicaSets: [] });
    expect([cluster.drafted, ...["a", "b", "c"].filter((node) => cluster.log.state.nodes.has(node))]).toEqual(
      [undefined],
    );
  });

  test("another database is created without publishing it", async () => {
    const cluster = new Cluster();
    const before = cluster.sides.applied;
    stage(cluster);
    const staged = cluster.sides.draft;
    const set = {
      replicaset: "new",
      name: "cache",
      engine: "redis",
      promise: "fast",
      memory: MIB,
      port: null,
    } as const;
    await cluster.run(cluster.plan({ what: "create_database", set: { ...set, copies: ["x"] } }));
    const { applied, draft } = cluster.sides;
    const added = { nodes: applied.nodes.slice(-1), replicaSets: applied.replicaSets.slice(-1) };
    expect(added).toMatchObject({
      nodes: [{ cfg: { maxmemory: MIB } }],
      replicaSets: [{ name: "cache", port: 10_001 }],
    });
    for (const [now, was] of [
      [applied, before],
      [draft, staged],
    ] as const)
      expect(now).toEqual({
        ...was,
        nodes: [...was.nodes, ...added.nodes],
        replicaSets: [...was.replicaSets, ...added.replicaSets],
      });
  });
});

describe("a change of a field that is also staged", () => {
  test.each<readonly [string, (cluster: Cluster) => void]>([
    ["options", (cluster) => cluster.stageOptions({ HZ: 50 })],
    ["memory", (cluster) => cluster.stageOptions({ maxmemory: 32 * MIB })],
    ["port", (cluster) => cluster.stageSet({ port: 10_009 })],
    ["port", (cluster) => cluster.stageSet({ port: 10_001 })],
    ["read port", (cluster) => cluster.stageSet({ read_port: 10_002 })],
    ["TLS", (cluster) => cluster.stageSet({ tls: "optional" })],
    ["name", (cluster) => cluster.stageSet({ name: "store" })],
    [
      "login rotation",
      (cluster) => cluster.stageNodes(({ uuid }) => ({ sealed_user: encrypt("shop:staged", uuid) })),
    ],
    ["forced switchover", ({ log }) => log.must({ type: "replicaset.set_master", uuid: SET, node: "c" })],
    ["sharding settings", ({ log }) => log.must({ type: "sharding.set", bucket_count: 10 })],
  ])("wins on both sides: %s", async (name, stage) => {
    const [cluster, reference] = [new Cluster(), new Cluster()];
    stage(cluster);
    for (const one of [cluster, reference]) await CHANGES[name]?.(one);
    expect(cluster.sides).toEqual(reference.sides);
  });

  test("gives the draft the primary back if it removes all of the draft's replicas", async () => {
    const cluster = new Cluster();
    cluster.log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "c", master: true }] });
    cluster.log.must({ type: "node.unregister", uuid: "b" });
    await cluster.scale(1);
    expect(cluster.sides.draft).toEqual(cluster.sides.applied);
  });
});

test("scaling keeps the staged name, port and durability", async () => {
  const cluster = new Cluster();
  cluster.stageSet({ name: "store", port: 10_009, promise: "safe" });
  await cluster.scale(2);
  expect(cluster.drafted).toMatchObject({ name: "store", port: 10_009, promise: "safe", copies: 2 });
  expect(databaseOf(cluster.log.state, SET)).toMatchObject({
    name: "shop",
    port: 10_000,
    durability: "fast",
  });
});

test("a cut-over ends the source on both sides, and publishes nothing else", async () => {
  const cluster = new Cluster({ source: "old:6379" });
  cluster.stageOptions({ hz: 50 });
  await cluster.change({ cutover: { force: false } });
  expect(databaseOf(cluster.log.state, SET)).toMatchObject({ source: null });
  expect(databaseOf(cluster.log.state, SET)?.options).toEqual({});
  expect([cluster.drafted?.source, cluster.log.state.nodes.get("a")?.cfg["hz"]]).toEqual([undefined, 50]);
});

test("a name or port is taken if either side uses it", async () => {
  const cluster = new Cluster();
  const { log } = cluster;
  log.must({ type: "node.register", uuid: "spare", zone_id: 1, uri: "spare:1", cfg: {} });
  const other = { uuid: "other", nodes: [{ uuid: "spare", master: true }] };
  log.must({ type: "replicaset.create", ...other, name: "applied", port: 11_000 });
  log.must({ type: "config.apply" });
  log.must({ type: "replicaset.update", ...other, name: "staged", port: 11_001 });
  for (const change of [{ name: "applied" }, { name: "staged" }, { port: 11_000 }, { read_port: 11_001 }]) {
    await expect(cluster.change(change)).rejects.toThrow(/already exists|is in use/);
    expect(() => log.must({ type: "database.change", uuid: SET, ...change })).toThrow("bad_request");
  }
});

test("a change names the elected primary, and asks for none while the role is vacant", async () => {
  const [serving, vacant] = [new Cluster(), new Cluster()];
  vacant.losePrimary();
  for (const cluster of [serving, vacant]) await cluster.change({ read_port: 10_002 });
  expect(serving.sides.applied).toEqual(serving.sides.draft);
  expect(vacant.log.state.masters.get(SET)).toMatchObject({ version: 2, endedIn: 2 });
  await vacant.run(vacant.plan({ what: "switch_database", replicaset: SET, to: "c", force: true }));
  expect([vacant.sides.applied.replicaSets[0]?.master, vacant.log.state.masters.get(SET)?.endedIn]).toEqual([
    "c",
    2,
  ]);
});

test("a job cannot hold a change, which may have passwords", () => {
  const steps = [{ do: "commands", commands: [{ type: "database.change", uuid: SET }] }];
  const job = { type: "job.submit", by: "a", uid: null, ops: [{ name: "X", params: {}, steps }] };
  expect(() => new Cluster().log.must(job as Command)).toThrow("is not allowed in a job");
});
