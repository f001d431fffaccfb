import { beforeEach, describe, expect, test } from "vitest";

import { PrimaryController } from "#agent/controllers/primary-election.ts";
import type { Submitted, SubmitOptions } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { RELEASE_MS_MAX } from "#shared/databases/ha/primary-decisions.ts";
import { REPORT_MS, STABLE_MS } from "#shared/databases/ha/timing.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const RUN_MS = 200;

let log: RegistryLog;
let nowMs: number;
let alive: Set<string>;
let quorum: boolean;
/** Hosts queried for reports, one entry per request. */
let queriedHosts: string[];
/** Produces each node's report; set to null to make hosts time out. */
let report: ((node: string) => Partial<EngineReport> | null) | null;
let controller: PrimaryController;
/**
 * The leader's Raft term, and each host's last commit index request (lease renewal). Hosts without an entry renew
 * continuously.
 */
let term: number;
let lastRenewalMs: Map<string, number>;

beforeEach(() => {
  log = withReplicaSet(["a", "b", "c"]);
  nowMs = 0;
  alive = new Set(["peer-1", "peer-2", "peer-3"]);
  quorum = true;
  queriedHosts = [];
  term = 1;
  lastRenewalMs = new Map();
  report = () => ({ position: '{"1":9}', takesWrites: true });
  controller = makeController();
});

function makeController(): PrimaryController {
  return new PrimaryController({
    registry: {
      async submit<C extends Command>(command: C, { expect: expected }: SubmitOptions) {
        if (!quorum) throw new AppError("quorum_lost", { leader: null, missing: [] });
        const { result } = log.apply(command, expected === undefined ? {} : { v: 2, expect: expected });
        return { index: log.state.index, result } as Submitted<C>;
      },
      status: () => ({ quorum: true }) as never,
    },
    membership: { self: () => ({ score: 0, loopDelayMs: 0 }) },
    reports: {
      of: async (peer) => {
        queriedHosts.push(peer);
        const member = log.state.members.get(peer);
        if (report === null) throw new AppError("peer_timeout", { peer });
        return (member?.engines ?? []).map(({ uuid }) => {
          const nodeReport = report?.(uuid) ?? null;
          return {
            uuid,
            applied: 1,
            error: null,
            report: nodeReport && { replication: [], ...nodeReport },
          } as EngineStatus;
        });
      },
    },
    log: new RecordingLog(),
  });
}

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

const primary = (): Primary | undefined => log.state.masters.get(SET);
/** Elects the set's first primary and marks it as serving. */
const electFirstPrimary = async (): Promise<void> => {
  await run(2 * RUN_MS);
  log.must({ type: "master.serve", replicaset: SET, term: primary()?.term ?? 0, lease_ms: null });
};

test("a new set gets a primary immediately; a recreated set waits out the old lease", async () => {
  await run(2 * RUN_MS);
  expect(primary()?.node).toBe("a");
  log.must({ type: "replicaset.delete", uuid: SET });
  log.must({ type: "config.apply" });
  await run();
  log.must({ type: "replicaset.create", uuid: SET, nodes: [{ uuid: "b", master: true }] });
  log.must({ type: "config.apply" });
  await run(RELEASE_MS_MAX);
  expect(primary()).toBeUndefined();
  await run(1500);
  expect(primary()?.node).toBe("b");
});

describe("a new set whose configured primary has not started", () => {
  let started: Record<string, string>;

  beforeEach(async () => {
    log = withReplicaSet(["a", "b", "c"], { engine: "redis" });
    started = { b: "8.8.0" };
    report = (node) => (started[node] ? { position: `${node}:0`, version: started[node] } : null);
    await run(5 * REPORT_MS);
  });

  test("waits for it, so that no switchover interrupts the first clients", async () => {
    started["c"] = "8.8.0";
    await run(5 * REPORT_MS);
    expect(primary()).toBeUndefined();
    started["a"] = "8.8.0";
    await run(REPORT_MS);
    expect(primary()?.node).toBe("a");
  });

  test("if its host is down, waits for the other replicas, and elects the oldest version", async () => {
    alive.delete("peer-1");
    await run(5 * REPORT_MS);
    expect(primary()).toBeUndefined();
    started["c"] = "6.2.6";
    await run(REPORT_MS);
    expect(primary()?.node).toBe("c");
  });

  test("does not wait for hosts that are down", async () => {
    alive = new Set(["peer-2"]);
    await run(REPORT_MS);
    expect(primary()?.node).toBe("b");
  });

  test("stops waiting for replicas that never start", async () => {
    await run(STABLE_MS);
    expect(primary()?.node).toBe("b");
  });
});

test("replaces a dead host's primary after its lease expires, using fresh replica positions", async () => {
  await run(2 * RUN_MS);
  alive.delete("peer-1");
  await run();
  expect(primary()).toMatchObject({ node: null, former: "a", released: false });
  queriedHosts = [];
  await run(RELEASE_MS_MAX);
  expect(primary()?.node).toBeNull();
  expect(queriedHosts, "an earlier answer would say nothing").toEqual([]);
  await run(1500);
  expect(primary()?.node).toBe("b");
  expect(log.state.replicaSets.get(SET)?.master).toBe("b");
});

test("replaces a primary that stops renewing its lease, even if its host is alive", async () => {
  await electFirstPrimary();
  lastRenewalMs.set("peer-1", nowMs);
  await run(RELEASE_MS_MAX - RUN_MS);
  expect(primary()?.node).toBe("a");
  await run(4 * RUN_MS);
  expect(primary()?.node).toBe("b");
});

test("waits out the extended lease of a deliberately stopped agent", async () => {
  await electFirstPrimary();
  const lease_ms = 10_000;
  log.must({ type: "master.serve", replicaset: SET, term: primary()?.term ?? 0, lease_ms });
  lastRenewalMs.set("peer-1", nowMs);
  alive.delete("peer-1");
  await run(lease_ms - RUN_MS);
  expect(primary()?.node).toBe("a");
  await run(4 * RUN_MS);
  expect(primary()?.node).toBe("b");
});

test("waits out a lease that another leader may have granted", async () => {
  await electFirstPrimary();
  lastRenewalMs.set("peer-1", nowMs);
  await run(RELEASE_MS_MAX - RUN_MS);
  // Simulate a deposed leader: its release goes through a new leader, which may have granted leases.
  const submitted = nowMs;
  while (primary()?.node === "a") await run();
  term = 3;
  await run(RELEASE_MS_MAX - RUN_MS);
  expect(nowMs).toBeGreaterThan(submitted);
  expect(primary()?.node).toBeNull();
  await run(4 * RUN_MS);
  expect(primary()?.node).toBe("b");
});

test("after a failover, a release that this leader did not submit waits for a whole lease", async () => {
  await electFirstPrimary();
  alive.delete("peer-1");
  await run(5000);
  expect(primary()?.node).toBe("b");
  log.must({ type: "master.release", replicaset: SET, term: primary()?.term ?? 0, next: "c", version: 1 });
  await run(2600);
  expect(primary()?.node).toBeNull();
  await run(1000);
  expect(primary()?.node).toBe("c");
});

test("the successor is the replica that is furthest ahead when the lease ends", async () => {
  await electFirstPrimary();
  alive.delete("peer-1");
  await run(2400);
  report = (node) => ({ position: node === "c" ? '{"1":10}' : '{"1":9}' });
  await run(1500);
  expect(primary()).toMatchObject({ node: "c", position: '{"1":10}' });
});

test("ignores reports from before a switchover whose target dies without ever having a lease", async () => {
  await electFirstPrimary();
  lastRenewalMs.set("peer-2", nowMs);
  await run(2 * RELEASE_MS_MAX);
  log.must({ type: "replicaset.set_master", uuid: SET, node: "b" });
  log.must({ type: "config.apply" });
  while (primary()?.node === "a") await run();
  report = (node) => ({ position: node === "a" ? '{"1":10}' : '{"1":9}' });
  log.must({ type: "master.released", replicaset: SET, term: primary()?.term ?? 0, position: '{"1":10}' });
  expect(primary()?.node).toBe("b");
  alive.delete("peer-2");
  await run(1500);
  expect(primary()).toMatchObject({ node: "a", position: '{"1":10}' });
});

test.each([
  { target: "as much data as", position: '{"1":9}', elected: "c" },
  { target: "less data than", position: '{"1":8}', elected: "b" },
])("an interrupted switchover to c, which has $target b, elects $elected", async ({ position, elected }) => {
  const requestSwitchover = (): void => {
    log.must({ type: "replicaset.set_master", uuid: SET, node: "c" });
    log.must({ type: "config.apply" });
  };
  await electFirstPrimary();
  requestSwitchover();
  await run(1000);
  expect(primary()).toMatchObject({ node: null, next: "c" });
  const caughtUp = report;
  report = (node) => (node === "a" ? null : { position: node === "c" ? position : '{"1":9}' });
  await run(RELEASE_MS_MAX + REPORT_MS);
  report = caughtUp;
  await run(STABLE_MS);
  expect(primary()?.node).toBe(elected);
  requestSwitchover();
  await run(1000);
  expect(primary()?.next ?? primary()?.node).toBe("c");
});

test("waits for the reports of live hosts even if the lease ended long before the release", async () => {
  await electFirstPrimary();
  lastRenewalMs.set("peer-1", nowMs);
  alive = new Set();
  log.must({ type: "cluster.configure", automatic_failover: false });
  await run(20_000);
  report = (node) => (node === "b" ? { position: '{"1":9}' } : null);
  alive = new Set(["peer-2", "peer-3"]);
  log.must({ type: "cluster.configure", automatic_failover: true });
  await run(1000);
  report = (node) => ({ position: node === "c" ? '{"1":10}' : '{"1":9}' });
  await run(1000);
  expect(primary()?.node).toBe("c");
});

test("keeps a dead host's primary if automatic failover is off", async () => {
  log.must({ type: "cluster.configure", automatic_failover: false });
  await run(2 * RUN_MS);
  alive.delete("peer-1");
  await run(20_000);
  expect(primary()?.node).toBe("a");
});

test("a new leader waits before treating a host as dead", async () => {
  await run(2 * RUN_MS);
  controller.reset();
  alive.delete("peer-1");
  await run(9000);
  expect(primary()?.node).toBe("a");
  await run(2000);
  expect(primary()?.node).toBeNull();
});

test("a new leader waits a full lease period again", async () => {
  await run(2 * RUN_MS);
  alive.delete("peer-1");
  await run(1000);
  controller.reset();
  term = 2;
  await run(RELEASE_MS_MAX - RUN_MS);
  expect(primary()?.node).toBeNull();
  await run(1000);
  expect(primary()?.node).toBe("b");
});

test("backs off when primaries fail repeatedly", async () => {
  await run(2 * RUN_MS);
  const failed: number[] = [];
  while (nowMs < 55_000) {
    const known = primary();
    if (known !== undefined && known.node !== null) {
      failed.push(nowMs);
      log.must({ type: "master.released", replicaset: SET, term: known.term, position: null });
    }
    await run();
  }
  expect(failed.length).toBeLessThan(8);
  expect(failed.length).toBeGreaterThan(4);
});

test("queries an unresponsive host at most once a second", async () => {
  await run(2 * RUN_MS);
  report = null;
  log.must({ type: "replicaset.set_master", uuid: SET, node: "b" });
  log.must({ type: "config.apply" });
  nowMs += 20_000;
  queriedHosts = [];
  await run(10_000);
  expect(queriedHosts.filter((peer) => peer === "peer-2").length).toBeLessThanOrEqual(11);
  expect(primary()?.node).toBe("a");
});

test("does not replace a primary that is still catching up, despite its stale reports", async () => {
  const requestPrimary = (node: string) => {
    log.must({ type: "replicaset.set_master", uuid: SET, node });
    log.must({ type: "config.apply" });
  };
  await electFirstPrimary();
  requestPrimary("b");
  await run(1000);
  const { term } = primary() as Primary;
  log.must({ type: "master.released", replicaset: SET, term, position: '{"1":10}' });
  expect(primary()).toMatchObject({ node: "b", former: "a" });
  requestPrimary("c");
  report = () => ({ position: '{"1":9}', takesWrites: false });
  await run(3000);
  expect(primary()?.node).toBe("b");
  report = () => ({ position: '{"1":10}', takesWrites: true });
  await run(2000);
  expect(primary()).toMatchObject({ node: null, next: "c" });
});

test("replaces a primary that stays read-only, but tolerates brief periods", async () => {
  await run(2 * RUN_MS);
  const quiet = (): Partial<EngineReport> => ({ position: '{"1":9}', takesWrites: false });
  const busy = report;
  for (let i = 0; i < 5; i += 1) {
    report = quiet;
    await run(6000);
    report = busy;
    await run(14_000);
  }
  expect(primary()?.node).toBe("a");
  report = quiet;
  await run(40_000);
  expect(primary()?.former).toBe("a");
});

test("promotes a moved database only after its lease on the old host expires", async () => {
  await electFirstPrimary();
  const engines = log.state.members.get("peer-1")?.engines ?? [];
  log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }] });
  log.must({ type: "config.apply" });
  log.must({ type: "member.update", peer: "peer-1", engines: [] });
  log.must({ type: "member.update", peer: "peer-3", engines });
  await run();
  expect(primary()).toMatchObject({ node: null, former: "a", host: "peer-1", released: false });
  await run(RELEASE_MS_MAX - RUN_MS);
  expect(primary()?.node).toBeNull();
  await run(4000);
  expect(primary()).toMatchObject({ node: "a", host: "peer-3" });
});

test("moves primaries off a drained host, and not back", async () => {
  const role = (name: "drained" | "regular") =>
    log.must({
      type: "member.assign_role",
      peer: "peer-1",
      role: name,
      promote: true,
      leads: false,
      candidate: false,
      answers: true,
    });
  const replication = [{ uuid: "a", address: null, state: "follow", lagS: 0, error: null }];
  report = () => ({ position: '{"1":9}', takesWrites: true, replication });
  await electFirstPrimary();
  await run(60_000);
  expect(primary()?.node).toBe("a");
  role("drained");
  await run(3000);
  expect(primary()).toMatchObject({ node: null, former: "a", next: "b" });
  log.must({ type: "master.released", replicaset: SET, term: primary()?.term ?? 0, position: '{"1":9}' });
  await run(70_000);
  expect(primary()?.node).toBe("b");
  role("regular");
  await run(3000);
  expect(primary()).toMatchObject({ node: "b" });
});

test("retries a failed commit", async () => {
  quorum = false;
  await run(1000);
  expect(primary()).toBeUndefined();
  quorum = true;
  await run(1200);
  expect(primary()?.node).toBe("a");
});

test("elects no primary for a set of agent nodes", async () => {
  log.must({ type: "node.register", uuid: "uuid-1", zone_id: 1, uri: "u:1", cfg: {} });
  log.must({ type: "replicaset.create", uuid: "agents", nodes: [{ uuid: "uuid-1", master: true }] });
  log.must({ type: "config.apply" });
  await run(10_000);
  expect([...log.state.masters.keys()]).toEqual([SET]);
});

test("elects primaries for 180 sets within seconds, batching queries per host", async () => {
  const engines = Array.from({ length: 60 }, (_, i) => ({
    uuid: `x${i}`,
    name: `x${i}`,
    engine: "redis" as const,
  }));
  for (const [i, peer] of ["peer-1", "peer-2", "peer-3"].entries()) {
    const own = engines.map(({ uuid, ...more }) => ({ ...more, uuid: `${uuid}-${i}` }));
    log.must({ type: "member.update", peer, engines: own });
    for (const { uuid } of own) {
      log.must({ type: "node.register", uuid, zone_id: 1, uri: `${uuid}:1`, cfg: {} });
      log.must({ type: "replicaset.create", uuid: `set-${uuid}`, nodes: [{ uuid, master: true }] });
    }
  }
  log.must({ type: "config.apply" });
  await run(2000);
  expect([...log.state.masters.values()].filter(({ node }) => node !== null)).toHaveLength(180);
  expect(queriedHosts.length).toBeLessThanOrEqual(6);
});

test("after a restore, never promotes a node with older data, even on request", async () => {
  log = withReplicaSet(["a", "b", "c"]);
  controller = makeController();
  await electFirstPrimary();
  log.must({ type: "master.restore", replicaset: SET, node: "b", job: 1 });
  const generation = { replicaset: SET, index: log.state.index };
  const restored = new Set<string>();
  report = (node) =>
    restored.has(node) ? { position: '{"1":2}', history: ["x"], generation } : { position: '{"1":9}' };
  await run(2 * RELEASE_MS_MAX);
  expect(primary()?.node).toBeNull();
  restored.add("b");
  await run(1500);
  expect(primary()).toMatchObject({ node: "b", position: '{"1":2}' });

  alive.delete("peer-2");
  await run(2 * RELEASE_MS_MAX);
  log.must({ type: "replicaset.set_master", uuid: SET, node: "c" });
  log.must({ type: "config.apply" });
  await run(60_000);
  expect(primary()?.node).toBeNull();
  alive.add("peer-2");
  await run(1500);
  expect(primary()?.node).toBe("b");
});

test("a primary whose agent returns just before it would count as stalled is asked again", async () => {
  await electFirstPrimary();
  const serve = (leaseMs: number | null) =>
    log.must({ type: "master.serve", replicaset: SET, term: primary()?.term ?? 0, lease_ms: leaseMs });
  const [before, writing] = [primary()?.term, report];
  serve(10_000);
  alive.delete("peer-1");
  await run(40_000);
  // The agent responds before it has connected to its database.
  report = () => null;
  alive.add("peer-1");
  await run();
  report = writing;
  await run(REPORT_MS);
  serve(null);
  await run(REPORT_MS);
  expect(primary()).toMatchObject({ node: "a", term: before });
});
