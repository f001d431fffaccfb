import { beforeEach, expect, test } from "vitest";

import { INSTANCE_RELEASE_MS_MAX, InstanceFailoverController } from "#agent/controllers/instance-failover.ts";
import type { Submitted } from "#agent/ports/registry.ts";
import { whyNoFailover } from "#shared/instances/failover.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { makeHostView, makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

const RUN_MS = 200;
const LEASE_MS = INSTANCE_RELEASE_MS_MAX;

let log: RegistryLog;
let nowMs: number;
let alive: Set<string>;
let controller: InstanceFailoverController;
/**
 * The leader's Raft term, and each host's last commit index request (lease renewal). Hosts without an entry renew
 * continuously.
 */
let term: number;
let score: number;
let lastRenewalMs: Map<string, number>;
let offer: ReturnType<typeof makeHostView>;

beforeEach(() => {
  log = withHosts(3);
  nowMs = 0;
  alive = new Set(["peer-1", "peer-2", "peer-3"]);
  term = 1;
  score = 0;
  lastRenewalMs = new Map();
  offer = makeHostView();
  controller = new InstanceFailoverController({
    registry: {
      submit: async <C extends Command>(command: C) =>
        ({ result: log.apply(command).result, index: log.state.index }) as Submitted<C>,
      status: () => ({ quorum: true }) as never,
    },
    membership: {
      self: () => ({ score, loopDelayMs: 0 }),
      view: (peer) => ({ ...offer, liveness: alive.has(peer) ? "alive" : "dead" }) as never,
    },
    log: new RecordingLog(),
  });
});

async function run(ms = RUN_MS): Promise<void> {
  for (const endMs = nowMs + ms; nowMs < endMs; nowMs += RUN_MS) {
    controller.run({
      state: log.state,
      nowMs,
      alive,
      term,
      lastBarrierMs: (peer) => lastRenewalMs.get(peer) ?? nowMs,
      runAgain: () => {},
    });
    for (let i = 0; i < 10; i += 1) await Promise.resolve();
  }
}

function create(n: number, host: string | null, more: Parameters<typeof makeInstanceSpec>[1] = {}): void {
  log.must({ type: "instance.create", ...makeInstanceSpec(n, more), nics: [], host });
}

const instanceAt = (n = 1): Instance => log.state.instances.get(`i-${n}`) as Instance;

function killHost(peer: string): void {
  alive.delete(peer);
  lastRenewalMs.set(peer, nowMs);
}

test("moves a dead host's instance only after its lease expires", async () => {
  create(1, "peer-1");
  killHost("peer-1");
  await run(LEASE_MS - RUN_MS);
  expect(instanceAt()).toMatchObject({ host: "peer-1" });
  await run(4 * RUN_MS);
  expect(instanceAt()).toMatchObject({ host: "peer-2", former: "peer-1" });
});

test("an overloaded leader moves a fenced instance as soon as its lease expires", async () => {
  score = 8;
  create(1, "peer-1");
  killHost("peer-1");
  await run(LEASE_MS + 3 * RUN_MS);
  expect(instanceAt().host).toBe("peer-2");
});

test("a host that returns before its lease expires keeps its instances", async () => {
  create(1, "peer-1");
  const { term: before } = instanceAt();
  killHost("peer-1");
  await run(LEASE_MS / 2);
  alive.add("peer-1");
  lastRenewalMs.delete("peer-1");
  await run(2 * LEASE_MS);
  expect(instanceAt().term).toBe(before);
});

test("waits a full lease period if the leader may have missed a renewal", async () => {
  create(1, "peer-1");
  log.must({ type: "instance.release", uuid: "i-1", next: "peer-3" });
  await run(LEASE_MS - RUN_MS);
  expect(instanceAt().host).toBeNull();
  await run(4 * RUN_MS);
  expect(instanceAt().host).toBe("peer-3");
});

test("waits out a lease that may have been granted in another term", async () => {
  create(1, "peer-1");
  killHost("peer-1");
  await run(LEASE_MS - RUN_MS);
  await run(2 * RUN_MS);
  expect(instanceAt().host).toBeNull();
  term = 3;
  await run(LEASE_MS / 2);
  expect(instanceAt().host).toBeNull();
  await run(LEASE_MS);
  expect(instanceAt().host).toBe("peer-2");
});

test("does not move instances that have local disks, opt out or are stopped", async () => {
  const disks = [{ uuid: "d", name: null, size: 1024 }];
  create(1, "peer-1", { disk_template: "file", disks });
  log.must({ type: "instance.made", uuid: "i-1" });
  create(2, "peer-1", { auto_balance: false });
  create(3, "peer-1", { wanted: "down" });
  killHost("peer-1");
  await run(3 * LEASE_MS);
  expect([1, 2, 3].map((n) => instanceAt(n).host)).toEqual(["peer-1", "peer-1", "peer-1"]);
});

test.each<[own: string[], group: string[], cluster: string[], why: string | null]>([
  [[], ["suspend"], [], "host group default has the tag ganeti:watcher:autorepair:suspend"],
  [[], ["migrate", "failover"], [], "host group default has the tag ganeti:watcher:autorepair:migrate"],
  [[], [], ["suspend:1800000000"], "the cluster has the tag ganeti:watcher:autorepair:suspend:1800000000"],
  [[], ["failover"], ["suspend"], null],
  [["reinstall"], ["suspend"], [], null],
  [["fix-storage"], ["failover"], [], "it has the tag ganeti:watcher:autorepair:fix-storage"],
  [["result:failover"], [], [], null],
])(
  "the most specific autorepair tags decide failover: instance %j, group %j, cluster %j",
  async (own, group, cluster, why) => {
    const tags = (repairs: string[]) => repairs.map((repair) => `ganeti:watcher:autorepair:${repair}`);
    create(1, "peer-1", { tags: tags(own) });
    const id = groupOf(log.state, {})?.uuid ?? "";
    if (group.length > 0) log.must({ type: "tags.add", of: "group", id, tags: tags(group) });
    if (cluster.length > 0) log.must({ type: "tags.add", of: "cluster", id: "", tags: tags(cluster) });
    expect(whyNoFailover(log.state, instanceAt())).toBe(why);
    killHost("peer-1");
    await run(2 * LEASE_MS);
    expect(instanceAt().host).toBe(why === null ? "peer-2" : "peer-1");
  },
);

test("places an instance once there is capacity and spreads a dead host's instances", async () => {
  offer = makeHostView({}, { memory: 100 });
  create(1, null);
  await run(5000);
  expect(instanceAt().host).toBeNull();
  offer = makeHostView({}, { memory: 300 });
  await run(5000);
  expect(instanceAt().host).toBe("peer-1");
  create(2, "peer-1");
  killHost("peer-1");
  await run(LEASE_MS + 4 * RUN_MS);
  expect([instanceAt(1).host, instanceAt(2).host]).toEqual(["peer-2", "peer-3"]);
});

test("returns an instance to its source if the target dies before the disks are copied", async () => {
  create(1, "peer-1", { disk_template: "file", disks: [{ uuid: "d", name: null, size: 1024 }] });
  log.must({ type: "instance.made", uuid: "i-1" });
  log.must({ type: "instance.release", uuid: "i-1", next: "peer-2" });
  log.must({ type: "instance.released", uuid: "i-1", term: instanceAt().term });
  expect(instanceAt()).toMatchObject({ host: "peer-2", source: "peer-1" });
  killHost("peer-2");
  await run(LEASE_MS + 4 * RUN_MS);
  expect(instanceAt()).toMatchObject({ host: "peer-1", source: null });
});
