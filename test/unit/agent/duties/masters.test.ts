import { beforeEach, expect, test } from "vitest";

import { Masters } from "#agent/duties/masters.ts";
import type { Submitted, SubmitOptions } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engines.ts";
import type { Command } from "#shared/registry/commands.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { RELEASE_MS_MAX } from "#shared/databases/masters.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { SET, withReplicaSet } from "#test/support/replica-set.ts";

const RUN_MS = 200;

let log: RegistryLog;
let nowMs: number;
let alive: Set<string>;
let quorum: boolean;
/** Hosts that were asked, one entry for each time. */
let asked: string[];
/** Null: the host does not answer. */
let report: ((node: string) => Partial<EngineReport> | null) | null;
let duty: Masters;
/** The term in which this agent leads, and when each host has last asked what is committed; one that is not named asks all the time. */
let term: number;
let askedMs: Map<string, number>;

beforeEach(() => {
  log = withReplicaSet(["a", "b", "c"]);
  nowMs = 0;
  alive = new Set(["peer-1", "peer-2", "peer-3"]);
  quorum = true;
  asked = [];
  term = 1;
  askedMs = new Map();
  report = () => ({ position: '{"1":9}', takesWrites: true });
  duty = makeDuty();
});

function makeDuty(): Masters {
  return new Masters({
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
        asked.push(peer);
        const member = log.state.members.get(peer);
        if (report === null) throw new AppError("peer_timeout", { peer });
        return (member?.engines ?? []).map(({ uuid }) => {
          const said = report?.(uuid) ?? null;
          return {
            uuid,
            applied: 1,
            error: null,
            report: said && { replication: [], ...said },
          } as EngineStatus;
        });
      },
    },
    log: new RecordingLog(),
  });
}

async function run(ms = RUN_MS): Promise<void> {
  for (const endMs = nowMs + ms; nowMs < endMs; nowMs += RUN_MS) {
    duty.run({
      state: log.state,
      nowMs,
      alive,
      term,
      askedMs: (peer) => askedMs.get(peer) ?? nowMs,
      runAgain: () => {},
    });
    for (let i = 0; i < 10; i += 1) await Promise.resolve();
  }
}

const master = (): Master | undefined => log.state.masters.get(SET);
/** The set gets its master, which takes writes. */
const begin = async (): Promise<void> => {
  await run(2 * RUN_MS);
  log.must({ type: "master.serve", replicaset: SET, term: master()?.term ?? 0, lease_ms: null });
};

test("a set that was never there begins at once, one that is made again after the lease of its former master", async () => {
  await run(2 * RUN_MS);
  expect(master()?.node).toBe("a");
  log.must({ type: "replicaset.delete", uuid: SET });
  log.must({ type: "config.apply" });
  await run();
  log.must({ type: "replicaset.create", uuid: SET, nodes: [{ uuid: "b", master: true }] });
  log.must({ type: "config.apply" });
  await run(RELEASE_MS_MAX);
  expect(master()).toBeUndefined();
  await run(1500);
  expect(master()?.node).toBe("b");
});

test("a dead host's master is released; another one follows after the lease, and once it has said how far its data goes", async () => {
  await run(2 * RUN_MS);
  alive.delete("peer-1");
  await run();
  expect(master()).toMatchObject({ node: null, former: "a", released: false });
  asked = [];
  await run(RELEASE_MS_MAX);
  expect(master()?.node).toBeNull();
  expect(asked, "an earlier answer would say nothing").toEqual([]);
  await run(1500);
  expect(master()?.node).toBe("b");
  expect(log.state.replicaSets.get(SET)?.master).toBe("b");
});

test("a host that has not asked for a lease for as long as one lasts is replaced at once, alive or not", async () => {
  await begin();
  askedMs.set("peer-1", nowMs);
  await run(RELEASE_MS_MAX - RUN_MS);
  expect(master()?.node).toBe("a");
  await run(4 * RUN_MS);
  expect(master()?.node).toBe("b");
});

test("a master whose agent is away on purpose is waited for as long as its lease lasts", async () => {
  await begin();
  const lease_ms = 10_000;
  log.must({ type: "master.serve", replicaset: SET, term: master()?.term ?? 0, lease_ms });
  askedMs.set("peer-1", nowMs);
  alive.delete("peer-1");
  await run(lease_ms - RUN_MS);
  expect(master()?.node).toBe("a");
  await run(4 * RUN_MS);
  expect(master()?.node).toBe("b");
});

test("a lease that this leader may not have heard of is waited for", async () => {
  await begin();
  askedMs.set("peer-1", nowMs);
  await run(RELEASE_MS_MAX - RUN_MS);
  // Another one leads and may give leases: this agent does not know it yet, and the release goes through that one.
  const submitted = nowMs;
  while (master()?.node === "a") await run();
  term = 3;
  await run(RELEASE_MS_MAX - RUN_MS);
  expect(nowMs).toBeGreaterThan(submitted);
  expect(master()?.node).toBeNull();
  await run(4 * RUN_MS);
  expect(master()?.node).toBe("b");
});

test("after a failover, a release that this leader did not submit waits for a whole lease", async () => {
  await begin();
  alive.delete("peer-1");
  await run(5000);
  expect(master()?.node).toBe("b");
  log.must({ type: "master.release", replicaset: SET, term: master()?.term ?? 0, next: "c", version: 1 });
  await run(2600);
  expect(master()?.node).toBeNull();
  await run(1000);
  expect(master()?.node).toBe("c");
});

test("the successor is the replica that is furthest ahead when the lease ends", async () => {
  await begin();
  alive.delete("peer-1");
  await run(2400);
  report = (node) => ({ position: node === "c" ? '{"1":10}' : '{"1":9}' });
  await run(1500);
  expect(master()).toMatchObject({ node: "c", position: '{"1":10}' });
});

test("a cluster without failover waits for the host of its master", async () => {
  log.must({ type: "cluster.configure", automatic_failover: false });
  await run(2 * RUN_MS);
  alive.delete("peer-1");
  await run(20_000);
  expect(master()?.node).toBe("a");
});

test("a leader that is new takes nobody for dead of whom it may not have heard yet", async () => {
  await run(2 * RUN_MS);
  duty.reset();
  alive.delete("peer-1");
  await run(9000);
  expect(master()?.node).toBe("a");
  await run(2000);
  expect(master()?.node).toBeNull();
});

test("one that is new waits for the whole lease again", async () => {
  await run(2 * RUN_MS);
  alive.delete("peer-1");
  await run(1000);
  duty.reset();
  term = 2;
  await run(RELEASE_MS_MAX - RUN_MS);
  expect(master()?.node).toBeNull();
  await run(1000);
  expect(master()?.node).toBe("b");
});

test("masters that fail one after the other are replaced ever less often", async () => {
  await run(2 * RUN_MS);
  const failed: number[] = [];
  while (nowMs < 55_000) {
    const known = master();
    if (known !== undefined && known.node !== null) {
      failed.push(nowMs);
      log.must({ type: "master.released", replicaset: SET, term: known.term, position: null });
    }
    await run();
  }
  expect(failed.length).toBeLessThan(8);
  expect(failed.length).toBeGreaterThan(4);
});

test("a host that does not answer is asked once a second", async () => {
  await run(2 * RUN_MS);
  report = null;
  log.must({ type: "replicaset.set_master", uuid: SET, node: "b" });
  log.must({ type: "config.apply" });
  nowMs += 20_000;
  asked = [];
  await run(10_000);
  expect(asked.filter((peer) => peer === "peer-2").length).toBeLessThanOrEqual(11);
  expect(master()?.node).toBe("a");
});

test("a master that still waits for the data of the one before is not replaced; what it said before that is no proof", async () => {
  const wish = (node: string) => {
    log.must({ type: "replicaset.set_master", uuid: SET, node });
    log.must({ type: "config.apply" });
  };
  await begin();
  wish("b");
  await run(1000);
  const { term } = master() as Master;
  log.must({ type: "master.released", replicaset: SET, term, position: '{"1":10}' });
  expect(master()).toMatchObject({ node: "b", former: "a" });
  wish("c");
  report = () => ({ position: '{"1":9}', takesWrites: false });
  await run(3000);
  expect(master()?.node).toBe("b");
  report = () => ({ position: '{"1":10}', takesWrites: true });
  await run(2000);
  expect(master()).toMatchObject({ node: null, next: "c" });
});

test("a master that takes no writes and cannot say so is replaced; one that does for a moment only is not", async () => {
  await run(2 * RUN_MS);
  const quiet = (): Partial<EngineReport> => ({ position: '{"1":9}', takesWrites: false });
  const busy = report;
  for (let i = 0; i < 5; i += 1) {
    report = quiet;
    await run(6000);
    report = busy;
    await run(14_000);
  }
  expect(master()?.node).toBe("a");
  report = quiet;
  await run(40_000);
  expect(master()?.former).toBe("a");
});

test("a database that moves to another host takes writes there once its lease on the former one is over", async () => {
  await begin();
  const engines = log.state.members.get("peer-1")?.engines ?? [];
  log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }] });
  log.must({ type: "config.apply" });
  log.must({ type: "member.update", peer: "peer-1", engines: [] });
  log.must({ type: "member.update", peer: "peer-3", engines });
  await run();
  expect(master()).toMatchObject({ node: null, former: "a", host: "peer-1", released: false });
  await run(RELEASE_MS_MAX - RUN_MS);
  expect(master()?.node).toBeNull();
  await run(4000);
  expect(master()).toMatchObject({ node: "a", host: "peer-3" });
});

test("a host that is drained hands its masters on, and gets none back before it is in service again", async () => {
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
  await begin();
  await run(60_000);
  expect(master()?.node).toBe("a");
  role("drained");
  await run(3000);
  expect(master()).toMatchObject({ node: null, former: "a", next: "b" });
  log.must({ type: "master.released", replicaset: SET, term: master()?.term ?? 0, position: '{"1":9}' });
  log.must({ type: "config.apply" });
  await run(70_000);
  expect(master()?.node).toBe("b");
  role("regular");
  await run(3000);
  expect(master()).toMatchObject({ node: null, former: "b", next: "a" });
});

test("what could not be committed is tried again", async () => {
  quorum = false;
  await run(1000);
  expect(master()).toBeUndefined();
  quorum = true;
  await run(1200);
  expect(master()?.node).toBe("a");
});

test("nodes that are agents and no databases need no master", async () => {
  log.must({ type: "node.register", uuid: "uuid-1", zone_id: 1, uri: "u:1", cfg: {} });
  log.must({ type: "replicaset.create", uuid: "agents", nodes: [{ uuid: "uuid-1", master: true }] });
  log.must({ type: "config.apply" });
  await run(10_000);
  expect([...log.state.masters.keys()]).toEqual([SET]);
});

test("hundreds of sets get their masters within seconds, and each host is asked for all of its databases at once", async () => {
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
  expect(asked.length).toBeLessThanOrEqual(6);
});

test("a set goes on with a backup that was restored, and never with what is older, whoever is named", async () => {
  log = withReplicaSet(["a", "b", "c"], { level: 3 });
  duty = makeDuty();
  await begin();
  log.must({ type: "master.restore", replicaset: SET, node: "b", job: 1 });
  const generation = { replicaset: SET, index: log.state.index };
  const restored = new Set<string>();
  report = (node) =>
    restored.has(node) ? { position: '{"1":2}', history: ["x"], generation } : { position: '{"1":9}' };
  await run(2 * RELEASE_MS_MAX);
  expect(master()?.node).toBeNull();
  restored.add("b");
  await run(1500);
  expect(master()).toMatchObject({ node: "b", position: '{"1":2}' });

  alive.delete("peer-2");
  await run(2 * RELEASE_MS_MAX);
  log.must({ type: "replicaset.set_master", uuid: SET, node: "c" });
  log.must({ type: "config.apply" });
  await run(60_000);
  expect(master()?.node).toBeNull();
  alive.add("peer-2");
  await run(1500);
  expect(master()?.node).toBe("b");
});
