import { describe, expect, test } from "vitest";

import { hostRemovalLosses, promotionLosses, taskLosses } from "#shared/databases/data-loss-warnings.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { RESTORE_TASK } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import {
  auditBuckets,
  divideBuckets,
  sizeOf,
  type ObservedShard,
} from "#shared/databases/sharding/bucket-placement.ts";
import { admit } from "#shared/databases/sharding/shard-admission.ts";
import { shardingOf, vshardConfig } from "#shared/databases/sharding/vshard-config.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import { shardsOf } from "#shared/registry/queries/sharding.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { kindOf, type RegistryLog } from "#test/support/registry-log.ts";
import { shardReport } from "#test/support/sharding/shard-reports.ts";
import { stagedConfiguration } from "#shared/registry/queries/staged-configuration.ts";

const OTHER = "2d1bc8a5-0c55-4f0e-9a4c-3f5a2c6e7b02";

/** Builds a shard with the nodes a and b, and a second replica set with the node c. */
function twoSets(
  second: Partial<CommandOf<"replicaset.create">> = {},
  { engine = "tarantool", isSharded = true }: { engine?: EngineKind; isSharded?: boolean } = {},
) {
  const log = withReplicaSet(["a", "b"], { nodeOf: (uuid) => ({ user: `${uuid}:secret` }) });
  log.must({ type: "member.update", peer: "peer-3", engines: [{ uuid: "c", name: "c", engine }] });
  log.must({ type: "node.register", uuid: "c", zone_id: 1, uri: "c:1", cfg: {}, user: "c:private" });
  log.must({
    type: "replicaset.create",
    uuid: OTHER,
    name: "other",
    nodes: [{ uuid: "c", master: true }],
    ...second,
  });
  if (isSharded) log.must({ type: "sharding.set", bucket_count: 30 });
  log.must({ type: "config.apply" });
  return log;
}

const shardsIn = ({ state }: RegistryLog) => shardsOf(state).map(({ uuid }) => uuid);
const observe = ({ state }: RegistryLog, ...reports: (EngineReport | null)[]) =>
  shardsOf(state).map((set, i): ObservedShard => ({ set, report: reports[i] ?? null }));

describe("roles", () => {
  test.each([
    ["a manual Tarantool set", {}, "tarantool", ["storage"]],
    ["one that opts out", { sharding: "none" }, "tarantool", []],
    ["a managed database", { copies: 1 }, "tarantool", []],
    ["a managed shard", { copies: 1, sharding: "shard" }, "tarantool", ["storage"]],
    ["a managed router", { copies: 1, sharding: "router" }, "tarantool", ["router"]],
    ["a Redis", {}, "redis", []],
  ] as const)("of %s, which shares its password only as a shard", (_, fields, engine, roles) => {
    const { state } = twoSets(fields, { engine });
    expect(Object.keys(shardingOf(state, "c", inClearText)?.roles ?? {})).toEqual(roles);
    const applied = shardingOf(state, "a", inClearText)?.roles.storage;
    expect(JSON.stringify(applied).includes("private")).toBe(roles[0] === "storage");
    expect(applied).toEqual(
      vshardConfig(state, stagedConfiguration(state), { role: "storage", open: inClearText }),
    );
  });

  test("a Redis cannot become a shard, even when its host is gone", () => {
    const log = twoSets({}, { engine: "redis" });
    const nodes = [{ uuid: "c", master: true }];
    expect(kindOf(log.apply({ type: "replicaset.update", uuid: OTHER, nodes, sharding: "shard" }))).toBe(
      "bad_request",
    );
    log.must({ type: "member.update", peer: "peer-3", engines: [] });
    expect(shardsIn(log)).toEqual([SET]);
  });

  test("a deleted database takes its nodes' router roles along", () => {
    const log = twoSets();
    log.must({ type: "router.assign", uuid: "c" });
    log.must({ type: "config.apply" });
    log.must({ type: "database.change", uuid: OTHER, replicas: [] });
    expect(appliedConfiguration(log.state)?.routers).toEqual([]);
  });
});

test("vshard gets the actual primary, its login for all replicas, and the replicas that lag", () => {
  const log = twoSets();
  log.must({ type: "master.grant", replicaset: SET, version: 2, term: 0, node: "b", position: null });
  const term = log.state.masters.get(SET)?.term ?? 0;
  log.must({ type: "master.synced", replicaset: SET, term, nodes: [], among: ["a"] });
  const { roles, lagging } = shardingOf(log.state, "b", inClearText) ?? {};
  expect(roles?.storage?.sharding?.[SET]?.replicas).toEqual({
    a: { name: "db-a", uri: "b:secret@a:3301" },
    b: { name: "db-b", uri: "b:secret@b:3301", master: true },
  });
  expect(lagging).toEqual(["a"]);
});

test("a rollback restores the application and the rebalancer's options", () => {
  const log = twoSets();
  for (const n of [3, 4]) {
    log.must({ type: "sharding.set", application: `-- ${n}`, rebalancer: { rebalancer_max_sending: n } });
    log.must({ type: "config.apply" });
  }
  log.must({ type: "config.restore", version: 3 });
  expect(shardingOf(log.state, "a", inClearText)).toMatchObject({
    application: "-- 3",
    roles: { storage: { rebalancer_max_sending: 3 } },
  });
  expect(decodeState(encodeState(log.state))).toEqual(log.state);
});

describe("the first buckets of a shard", () => {
  const EMPTY = shardReport();
  const decide = (log: RegistryLog, ...reports: (EngineReport | null)[]) => {
    const all = observe(log, ...reports);
    return admit(log.state, all[0] as ObservedShard, all);
  };
  const plan = (log: RegistryLog) => decide(log, EMPTY, EMPTY).command as CommandOf<"sharding.bootstrap">;

  test("are divided by weight", () => {
    const sets = [0.1, 0, 0.2, 0.7].map((weight) => ({ uuid: "", weight }) as ReplicaSet);
    expect(divideBuckets(sets, 3001).map(sizeOf)).toEqual([300, 0, 600, 2101]);
  });

  test("are created once, even after a rollback or a loss of all data", () => {
    const log = twoSets({ weight: 2 });
    const command = plan(log);
    log.must({ ...command, version: 1 });
    expect(log.state.cluster?.bucketBootstrap, "planned for other shards").toBeUndefined();
    log.must(command);
    expect(decide(log, EMPTY, shardReport(11, 30)).creates).toMatchObject({ first: 1, last: 10 });
    expect(decide(log, EMPTY, shardReport(10, 30)).creates, "taken meanwhile").toBeUndefined();
    log.must({ type: "sharding.bootstrapped", replicaset: SET });
    log.must(command);
    log.must({ type: "config.restore", version: 2 });
    expect(decide(log, EMPTY, EMPTY)).toEqual({ isReady: true });
  });

  test("that the application created are recorded, until all shards are removed", () => {
    const log = twoSets();
    log.must(decide(log, shardReport(1, 15), null).command as CommandOf<"sharding.bootstrap">);
    expect(plan(log)).toBeUndefined();
    log.must({ type: "config.clean", nodes: false });
    log.must({ type: "config.apply" });
    expect(log.state.cluster?.bucketBootstrap).toBeUndefined();
  });

  test.each([
    ["has buckets", shardReport(1, 1)],
    ["has data", shardReport(1, 0, { hasData: true })],
    ["is silent", null],
    ["has not run the schema hook", shardReport(1, 0, { schema: "pending" })],
    ["has no schema hook", shardReport(1, 0, { schema: undefined as never })],
  ])("are not created while another shard %s", (_, other) => {
    expect(decide(twoSets(), EMPTY, other).command).toBeUndefined();
  });

  test.each([
    [{ spaces: [] }, false],
    [{ schema: "pending" as const }, false],
    [{ spaces: ["items", "more"] }, true],
  ])("come from the rebalancer only with the schema: %j", (storage, isReady) => {
    const log = twoSets();
    for (const weight of [1, 0]) {
      log.must({ type: "sharding.set", weights: [{ uuid: SET, weight }] });
      log.must({ type: "config.apply" });
      expect(decide(log, shardReport(1, 0, storage), shardReport(1, 30))).toEqual({ isReady });
    }
  });
});

test.each([
  ["the rest", shardReport(16, 30), 0, 0],
  ["as many doubled as are missing", shardReport(11, 25), 5, 5],
  ["one stuck in transit", shardReport(17, 30, { sending: 1 }), 0, 0],
  ["just moved some", shardReport(11, 25, { quietS: 0 }), null, null],
  ["no response", null, 0, null],
])("the audit of the buckets, if the second shard has %s", (_, report, doubled, missing) => {
  expect(auditBuckets(observe(twoSets(), shardReport(1, 15), report), 30)).toEqual({ doubled, missing });
});

test.each(["shard", "none"] as const)(
  "a restore, a forced promotion and a host's removal name buckets (%s)",
  (sharding) => {
    const { state: registry } = twoSets({ sharding });
    const statusOf = (uuid: string) => ({ uuid, applied: 2, error: null, report: shardReport(16, 30) });
    const facts = { registry, places: nodeLocationsOf(registry), statusOf, isInGrace: () => false };
    const tasks = [{ peer: "peer-3", params: { node: "c", backup: "x" } }];
    for (const losses of [
      taskLosses(facts, [{ do: "hosts", work: RESTORE_TASK, timeout_ms: 1, tasks }]),
      promotionLosses(facts, registry.replicaSets.get(OTHER) as ReplicaSet),
      hostRemovalLosses(facts, "peer-3"),
    ])
      expect(losses.some(({ text }) => /^Shard other .*buckets/.test(text))).toBe(sharding === "shard");
  },
);

test("a login that vshard cannot parse is refused, without being revealed, if muster cannot create another", () => {
  const log = twoSets();
  log.must({ type: "node.update", uuid: "a", user: "app:hu@sh" });
  log.must({ type: "config.apply" });
  for (const peer of log.state.members.keys()) log.must({ type: "member.update", peer, engines: [] });
  const configure = () => shardingOf(log.state, "b", inClearText);
  expect(configure).toThrow(/the user of the node a/);
  expect(configure).not.toThrow(/hu@sh/);
});
