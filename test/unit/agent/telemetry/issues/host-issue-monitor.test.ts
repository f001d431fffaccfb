import { afterEach, beforeEach, expect, test } from "vitest";

import { HostIssueMonitor } from "#agent/telemetry/issues/host-issue-monitor.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import type { HostInstances, InstanceReport } from "#shared/model/instance-reports.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { addDatabase, PEERS } from "#test/support/fakes/three-host-database.ts";
import { PLAINTEXT_LOGINS } from "#test/support/fakes/plaintext-logins.ts";
import { FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";

const LINK = { uuid: "on-b", address: null, state: "up", lagS: 0, error: null };

let api: FakeApi;
let monitor: HostIssueMonitor;
let instanceState: InstanceReport["state"];
let health: InstanceReport["health"];
let notifyOfInstances: () => void;
/** What the local replica, and the primary on host b, report. */
let own: Partial<EngineReport> | null;
let primary: Partial<EngineReport> | null;
let published: string[];

beforeEach(async () => {
  api = new FakeApi();
  await addDatabase(api, { primary: "b" });
  const { registry, clock, log } = api;
  registry.state.instances.set("web", { uuid: "web", wanted: "up", started: 1, restarted: 0 } as Instance);
  [instanceState, own, primary, published] = [
    "up",
    { replication: [LINK] },
    { takesWrites: true, position: "id:0" },
    [],
  ];
  health = undefined;
  const statusOf = (uuid: string, report: typeof own) => ({ uuid, error: null, report }) as EngineStatus;
  const facts = api.inventory.current();
  monitor = new HostIssueMonitor(
    {
      self: SELF_PEER,
      registry,
      membership: api.membership,
      clock,
      log,
      inventory: { current: () => ({ ...facts, live: { ...facts.live, storage: [] } }) },
      engines: { of: async (peer) => [peer === PEERS.b ? statusOf("on-b", primary) : statusOf("on-a", own)] },
      databaseBackups: { of: async () => [] },
      instances: {
        onChange: (listener) => ((notifyOfInstances = listener), new DisposableStack()),
        reports: () =>
          ({ instances: [{ uuid: "web", state: instanceState, why: "", end: {}, health }] }) as HostInstances,
      },
      logins: PLAINTEXT_LOGINS,
      backups: { failure: null },
      certificate: () => null,
    },
    { backsUp: true },
  );
  monitor.start();
  monitor.onChange(() => published.push(monitor.current.map(({ kind }) => kind).join()));
});
afterEach(async () => {
  monitor[Symbol.dispose]();
  await api[Symbol.asyncDispose]();
});

const pass = (seconds: number) => api.clock.advance(seconds * 1000);

async function passStart(): Promise<void> {
  await pass(8);
  published = [];
}

test("vouches for no database at the agent's start, and then reports an outage at once", async () => {
  expect(monitor.current).toMatchObject([{ kind: "database_unchecked", of: "on-a" }]);
  own = null;
  await pass(1);
  expect(published).toEqual(["database_down"]);
});

test("ignores a fault as short as a failover, reports a longer one within 10 s, and clears it in 1 s", async () => {
  await passStart();
  for (const [report, seconds] of [
    [null, 3],
    [own, 9],
  ] as const) {
    own = report;
    await pass(seconds);
  }
  expect(published).toEqual([]);
  own = null;
  await pass(10);
  expect(published).toEqual(["database_down"]);
  own = { replication: [LINK] };
  await pass(1);
  expect(published).toEqual(["database_down", ""]);
});

test.each([0, 1, 2, 3, 4])(
  "ignores one failed health check, and reports continued ones within 6 s (offset %i s)",
  async (offset) => {
    const { instances, groupNodes } = api.registry.state;
    Object.assign(instances.get("web") ?? {}, { host: SELF_PEER, owner: { kind: "node", id: "node" } });
    groupNodes.set("node", { instance: "web", work: null } as GroupNode);
    const report = (why: string, seconds: number) => {
      health = { state: "passing", check: 1, why };
      notifyOfInstances();
      return pass(seconds);
    };
    await passStart();
    await report("timed out", 2);
    await report("", 10 + offset);
    expect(published).toEqual([]);
    await report("timed out", 6);
    expect(published).toEqual(["instance_unhealthy"]);
  },
);

test("publishes a crash loop as one issue, which ends once the instance has run for 8 s", async () => {
  await passStart();
  for (let crashes = 0; crashes < 5; crashes += 1) {
    instanceState = "failed";
    await pass(5);
    instanceState = "up";
    await pass(3);
  }
  expect(published).toEqual(["instance_failing"]);
  await pass(5);
  expect(published).toEqual(["instance_failing", ""]);
});

test("does not gossip the seconds that a replication link has been down", async () => {
  await passStart();
  for (let seconds = 1; seconds < 20; seconds += 1) {
    own = { replication: [{ ...LINK, error: `down for ${seconds} s` }] };
    await pass(1);
  }
  expect(published).toEqual(["database_adrift"]);
});

test("asks for a resync only after the primary has been writable for 30 s without the replica recovering", async () => {
  await passStart();
  [own, primary] = [{ replication: [] }, null];
  await pass(120);
  primary = { takesWrites: true, history: ["id"] };
  await pass(29);
  expect(published).toEqual(["database_adrift"]);
  await pass(7);
  primary = { takesWrites: false };
  await pass(1);
  expect(published).toEqual(["database_adrift", "database_adrift,database_needs_resync", "database_adrift"]);
});
