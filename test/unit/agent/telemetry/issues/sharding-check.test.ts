import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { HostIssueMonitor } from "#agent/telemetry/issues/host-issue-monitor.ts";
import { IssueList } from "#agent/telemetry/issues/issue-list.ts";
import { shardingCheck } from "#agent/telemetry/issues/sharding-check.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { FakeApi, seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { PLAINTEXT_LOGINS } from "#test/support/fakes/plaintext-logins.ts";
import {
  addShardedCluster,
  changeShard,
  changeTopology,
  reportSharding,
  routerWith,
  STORAGE,
  storageWith,
} from "#test/support/fakes/sharded-cluster.ts";

// From vshard's reports, through the leader's gossip, to the listed issues.

const STORAGES = ["n1", "n2", "n3"];
const EMPTY = storageWith(1, 0);
const NO_APPLICATION = { shardings: [{ name: "", bucketCount: 300 }] };

let api: FakeApi;
let queries: number;

beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster({ host: "a" });
  addShardedCluster(api);
  queries = 0;
});
afterEach(() => api[Symbol.asyncDispose]());

function deps() {
  const { registry, membership, clock, databases } = api;
  const of = async (peer: string) => {
    queries += 1;
    return databases.get(peer) ?? [];
  };
  return { self: SELF_PEER, registry, membership, clock, engines: { of } };
}

function gossip(issues: readonly HostIssue[], peer = SELF_PEER): void {
  api.membership.receive({
    peer,
    name: peer,
    facts: seedFacts(),
    apiUrls: [],
    meshAddrs: [],
    troubles: issues,
  });
}

function changeHost(fields: Partial<Member>): void {
  const { members } = api.registry.state;
  members.set(SELF_PEER, { ...(members.get(SELF_PEER) as Member), ...fields });
}

/** Returns the summaries of the sharding issues that would be listed if the current reports lasted. */
async function summaries(): Promise<string[]> {
  const seen = (await shardingCheck(deps())([])) ?? [];
  gossip(seen.map((one) => ({ ...one, since: 0 })));
  const issues = new IssueList({ ...deps(), split: () => null }).list();
  return issues.filter(({ kind }) => kind.startsWith("sharding_")).map(({ summary }) => summary);
}

type Reports = Record<string, Parameters<typeof reportSharding>[2]>;

function report(reports: Reports): void {
  for (const [node, sharding] of Object.entries(reports)) reportSharding(api, node, sharding);
}

const UNKNOWN = routerWith({ unknown: 300 }, "UNKNOWN_BUCKETS");
const CUT_OFF = routerWith({ available_rw: 200, unreachable: 100 }, "UNREACHABLE_MASTER");
const { storage: _storage, ...UNCONFIGURED } = storageWith(201, 300);

test.each<[string, Reports]>([
  [
    "The buckets are not bootstrapped: shard s2: the application defines no muster_schema()",
    { n1: EMPTY, n2: { ...EMPTY, storage: { spaces: [], hasData: false } }, n3: EMPTY, r: UNKNOWN },
  ],
  [
    "Buckets are unreachable: 100 of 300, on shard s3 (it has no writable primary)",
    { n3: "silent", r: CUT_OFF },
  ],
  ["Buckets are unreachable: 100 of 300, on shard s2 (it has no writable primary)", { n2: "down" }],
  ["Buckets are unreachable: 100 of 300, on shard s3 (it does not run vshard)", { n3: UNCONFIGURED }],
  ["Buckets are unreachable from router r on a: 100 of 300", { r: CUT_OFF }],
  ["Buckets are on no shard: 100 of 300", { n3: EMPTY, r: UNKNOWN }],
  ["Buckets are on more than one shard: 50 of 300", { n1: storageWith(1, 150) }],
  [
    "Buckets have been in transit for over 120 s on s1",
    { n1: storageWith(1, 99, { sending: 1, quietS: 120 }) },
  ],
  [
    "Shard s3 cannot get buckets yet: it lacks the sharded spaces items",
    { n2: storageWith(101, 300), n3: { ...EMPTY, storage: { ...STORAGE, spaces: [] } } },
  ],
  ["Router r on a has a problem: it does not respond", { r: "down" }],
  ["Router r on a has a problem: it does not run vshard", { r: "no vshard" }],
  ["vshard alert UNKNOWN_BUCKETS from r on a: About UNKNOWN_BUCKETS", { r: UNKNOWN }],
  ["vshard alert OTHER from r on a: About X", { r: routerWith({ available_rw: 300 }, "X", "Y") }],
])("lists only: %s", async (summary, reports) => {
  report(reports);
  expect(await summaries()).toEqual([summary]);
});

test.each<[string, Reports]>([
  ["a healthy cluster", {}],
  ["a rebalancing", { n1: storageWith(1, 90, { sending: 1, quietS: 0 }), r: UNKNOWN }],
  ["a slow move", { n1: storageWith(1, 99, { sending: 1, quietS: 119 }) }],
  ["a silent agent whose shard the routers reach", { n3: "silent" }],
  ["a drained shard that is down", { n2: storageWith(101, 300), n3: "down" }],
  ["empty shards beside one that may have all buckets", { n1: EMPTY, n2: EMPTY, n3: "down" }],
])("lists nothing for %s", async (_what, reports) => {
  report(reports);
  expect(await summaries()).toEqual([]);
});

test("does not take the buckets of an unfinished bootstrap for lost", async () => {
  Object.assign(api.registry.state, {
    cluster: {
      ...api.registry.state.cluster,
      bucketBootstrap: { pending: [{ replicaset: "s3", first: 201, last: 300 }] },
    },
  });
  report({ n3: EMPTY });
  expect(await summaries()).toEqual([
    "The buckets are not bootstrapped: muster has not finished creating them",
  ]);
});

test("lists a dedicated router's error, but repeats no issue of a replica", async () => {
  changeTopology(api, { routers: [{ uuid: "r" }, { uuid: "n1" }] });
  reportSharding(api, "n1", storageWith(1, 100), { error: "bad option" });
  reportSharding(api, "r", routerWith({ available_rw: 300 }, "SUBOPTIMAL_REPLICA"), { error: "bad option" });
  gossip([{ kind: "database_adrift", of: "n2", why: "", since: 0 }]);
  expect(await summaries()).toEqual(["Router r on a has a problem: bad option"]);
});

test("lists an issue once while a former leader still reports it", async () => {
  await api.addMember("12D3KooWb", "b");
  gossip([{ kind: "sharding_buckets_doubled", of: "", why: "50 of 300", since: 0 }], "12D3KooWb");
  report({ n1: storageWith(1, 150) });
  expect(await summaries()).toEqual(["Buckets are on more than one shard: 50 of 300"]);
});

describe("where no node reports on vshard", () => {
  beforeEach(() => report(Object.fromEntries([...STORAGES, "r"].map((node) => [node, "no vshard"]))));

  test.each([
    ["there is no application and no role", () => changeTopology(api, NO_APPLICATION)],
    ["no host declares the nodes", () => changeHost({ engines: [] })],
  ])("nothing is listed if %s", async (_what, arrange) => {
    arrange();
    expect(await summaries()).toEqual([]);
  });

  test.each([
    ["Sharding has no application, so vshard does not run on s2", NO_APPLICATION],
    ["Sharding is off, but databases have a role in it: s2", { shardings: [] }],
  ])("an explicit shard gets the issue: %s", async (summary, topology) => {
    changeTopology(api, topology);
    changeShard(api, "s2", { sharding: "shard" });
    expect(await summaries()).toEqual([summary]);
  });
});

test("queries a host once for all its nodes, and not again at once", async () => {
  const check = shardingCheck(deps());
  expect([await check([]), await check([]), queries]).toEqual([[], null, 1]);
});

test.each([
  ["sharding is off", () => changeTopology(api, { shardings: [] })],
  ["the agent is not the leader", () => void (api.registry.quorum = false)],
])("queries nothing while %s", async (_what, arrange) => {
  arrange();
  expect([await shardingCheck(deps())([]), queries]).toEqual([[], 0]);
});

test.each<[string, number, Reports]>([
  ["sharding_unreachable", 9, { n3: UNCONFIGURED }],
  ["sharding_not_bootstrapped", 14, { n1: EMPTY, n2: EMPTY, n3: EMPTY }],
  ["sharding_alert", 29, { r: UNKNOWN }],
])("gossips %s only once it has lasted over %i s", async (kind, seconds, reports) => {
  using monitor = new HostIssueMonitor(
    {
      ...deps(),
      log: api.log,
      inventory: api.inventory,
      databaseBackups: { of: async () => [] },
      instances: {
        onChange: () => new DisposableStack(),
        reports: () => ({ systems: [], shared: null, limits: "rlimit", used: 0, instances: [] }),
      },
      logins: PLAINTEXT_LOGINS,
      backups: { failure: null },
      certificate: () => null,
    },
    { backsUp: true },
  );
  const isGossipedAfter = async (passed: number): Promise<boolean> => {
    await api.clock.advance(passed * 1000);
    return monitor.current.some((one) => one.kind === kind);
  };
  monitor.start();
  await api.clock.advance(9000);
  report(reports);
  expect([await isGossipedAfter(seconds), await isGossipedAfter(6)]).toEqual([false, true]);
  addShardedCluster(api);
  expect(await isGossipedAfter(5)).toBe(false);
});
