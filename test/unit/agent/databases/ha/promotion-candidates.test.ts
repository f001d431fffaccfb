import { describe, expect, test } from "vitest";

import { DatabaseActions } from "#agent/databases/ha/actions.ts";
import { switchOver } from "#agent/databases/tasks/switchover.ts";
import { nextStep } from "#shared/databases/ha/primary-decisions.ts";
import { whyIneligible } from "#shared/databases/ha/promotion-candidates.ts";
import { STABLE_MS } from "#shared/databases/ha/timing.ts";
import { appliedSetReplicas } from "#shared/databases/ha/set-replicas.ts";
import type { SetView } from "#shared/databases/ha/replica-set-view.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { engineWith, FakeLocalState, loopDeps } from "#test/support/fakes/database-loop-fixture.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

// One table covers every caller of candidate selection. `a` is the primary, `c` is a healthy replica, and each row
// describes replica `b`.

interface Replica {
  readonly report?: Partial<EngineReport> | null;
  readonly priority?: number;
  readonly zone?: number;
  readonly isDrained?: true;
}

/**
 * Columns: description, state of replica `b`, expected candidate, and whether `b` is promoted when a configuration
 * version names it as primary.
 */
const ROWS: readonly (readonly [string, Replica, string, boolean])[] = [
  ["is healthy", {}, "b", true],
  ["has a worse priority", { priority: 200 }, "c", true],
  ["has priority 0", { priority: 0 }, "c", true],
  ["is in another zone", { zone: 2 }, "c", true],
  ["is in another zone, with a better priority", { zone: 2, priority: 1 }, "b", true],
  ["is drained", { isDrained: true, priority: 1 }, "c", false],
  ["does not respond", { report: null }, "c", false],
  ["refuses writes", { report: { refuses: "disk full" }, priority: 1 }, "c", false],
  ["has diverged", { report: { diverged: true, position: '{"1":9,"2":1}' } }, "c", false],
  ["is loading", { report: { history: [] }, priority: 1 }, "c", false],
  ["runs a newer version", { report: { version: "3.3.0" }, priority: 1 }, "c", true],
  ["is stuck", { report: { stuck: true } }, "c", false],
  ["is behind and disconnected", { report: { position: '{"1":3}', replication: [] } }, "c", false],
];

function clusterWith({ report = {}, priority = 100, zone = 1, isDrained }: Replica) {
  const log = withReplicaSet(["a", "b", "c"], { zoneOf: (n) => (n === 2 ? zone : 1) });
  log.must({ type: "node.update", uuid: "b", cfg: { "replica-priority": priority } });
  log.must({ type: "config.apply" });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 2 });
  if (isDrained === true) Object.assign(log.state.members.get("peer-2") ?? {}, { outOfService: "drained" });
  const replication = [{ uuid: "a", address: null, state: "follow", lagS: 0, error: null }];
  const reportOf = (node: string): EngineReport | null => {
    const healthy = {
      version: "2.6.0",
      position: '{"1":9}',
      takesWrites: node === "a",
      replication,
    } as EngineReport;
    return node === "b" ? report && { ...healthy, ...report } : healthy;
  };
  const clock = new FakeClock();
  const registry = new LocalRegistry({ clock });
  registry.replace(log.state);
  const master: Primary = { ...(log.state.masters.get(SET) as Primary), begun: true };
  const view: SetView = {
    ...appliedSetReplicas(log.state, SET),
    replicaset: SET,
    version: 2,
    master,
    vacantMs: 60_000,
    idleMs: 0,
    recordAgeMs: STABLE_MS,
    isLeaseExpired: false,
    isUp: () => true,
    isDown: () => false,
    isPending: () => false,
    predatesRestore: () => false,
    quorum: null,
    failover: true,
    reportOf,
  };
  const drained = {
    ...view,
    replicas: view.replicas.map((setMember) =>
      setMember.node === "a" ? { ...setMember, inService: false } : setMember,
    ),
  };
  const agent = {
    clock,
    registry,
    reportOf: async (node: string) => reportOf(node),
    report: async () => reportOf("a") as EngineReport,
  };
  return { view, drained, master, agent };
}

describe.each(ROWS)("candidate selection with a replica that %s", (_, replica, chosen, followsVersion) => {
  test("in a failover", () => {
    const { view, master } = clusterWith(replica);
    const reportOf = (node: string) => (node === "a" ? null : view.reportOf(node));
    const step = nextStep({ ...view, reportOf, master: { ...master, node: null, former: "a" } });
    expect(step).toMatchObject({ type: "master.grant", node: chosen });
  });

  test("in a drain", () => {
    expect(nextStep(clusterWith(replica).drained)).toMatchObject({ type: "master.release", next: chosen });
  });

  test("when a configuration version names it as primary", () => {
    const step = nextStep({ ...clusterWith(replica).view, version: 3, configuredPrimary: "b" });
    expect(step?.type === "master.release").toBe(followsVersion);
  });

  test("when the primary's agent stops", async () => {
    const { agent } = clusterWith(replica);
    const promoted = { replicaset: SET, term: agent.registry.state.masters.get(SET)?.term ?? 0 };
    const deps = loopDeps({
      ...agent,
      engine: engineWith(agent.clock, { report: agent.report }),
      localState: new FakeLocalState({ promoted }),
    });
    await new DatabaseActions(deps).handOver({ reason: "stopping" }, new AbortController().signal);
    expect(agent.registry.state.masters.get(SET)?.next).toBe(chosen);
  });

  test("in a switchover", async () => {
    const { agent } = clusterWith(replica);
    const over = new AbortController();
    const done = switchOver({ replicaset: SET, node: "a", to: ["b", "c"] }, over.signal, {
      ...agent,
      neighbours: agent,
      installed: async () => null,
    });
    await agent.clock.advance(0);
    over.abort();
    await expect(done).rejects.toThrow();
    expect(agent.registry.state.masters.get(SET)?.next).toBe(chosen);
  });
});

test("a drain queries the preferred replica before choosing another", () => {
  const { drained } = clusterWith({ priority: 1, report: null });
  expect(nextStep({ ...drained, isPending: (node) => node === "b" })).toMatchObject({ type: "ask" });
});

test.each([
  ["own:0", false],
  ["first:0", true],
])("an empty Redis at position %s may replace an empty primary: %s", (position, isEligible) => {
  const empty = (at: string) => ({ position: at, replication: [] }) as unknown as EngineReport;
  const member = { node: "b", engine: "redis", zone: 1, peer: "b", inService: true, priority: 100 } as const;
  const primary = { node: "a", report: empty("first:0") };
  const why = whyIneligible({ ...member, report: empty(position) }, { type: "version", primary });
  expect(why === null).toBe(isEligible);
});
