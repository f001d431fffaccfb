import { expect, test } from "vitest";

import { ServiceClusterController } from "#agent/controllers/service-clusters.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import { serviceClusters } from "#shared/services/service-cluster-views.ts";
import { epochMs } from "#shared/lib/time.ts";
import { seedFacts } from "#test/support/fakes/fake-api.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const HOSTS = 20;
const SERVICES_EACH = 50;

function service(n: number, more: Partial<ServiceReport> = {}): ServiceReport {
  const state = { state: "pass", since: 1, wellAt: 1, output: "", disabled: false } as const;
  return { name: `daemon-${n}`, binary: `daemon-${n}`, cluster: "farm", ...state, ...more };
}

/** Sets up the leader of 20 hosts with 50 services each. */
async function setUpCluster() {
  const registry = new LocalRegistry();
  const membership = new FakeMembership("peer-1");
  const submit = (command: Parameters<LocalRegistry["submit"]>[0]) =>
    registry.submit(command, { by: "agent" });
  const member = (n: number) => makeMember(n);
  await submit(makeCluster(member(1)));
  for (let n = 2; n <= HOSTS; n += 1) await submit({ type: "member.add", member: member(n) });
  const reportServices = (n: number, services: readonly ServiceReport[]): void =>
    membership.receive({
      peer: `peer-${n}`,
      name: `host-${n}`,
      facts: seedFacts(),
      apiUrls: [],
      meshAddrs: [],
      services,
    });
  const all = Array.from({ length: SERVICES_EACH }, (_, n) => service(n));
  for (let n = 1; n <= HOSTS; n += 1) reportServices(n, all);
  const controller = new ServiceClusterController({ registry, membership, log: new RecordingLog() });
  let nowMs = 0;
  /** Runs the controller for `seconds` and returns the number of log entries written. */
  const run = async (seconds: number): Promise<number> => {
    const before = registry.state.index;
    for (let turn = 0; turn < seconds * 5; turn += 1) {
      controller.run({ state: registry.state, nowMs: (nowMs += 200), alive: new Set() });
      await new Promise((resolve) => setImmediate(resolve));
    }
    return registry.state.index - before;
  };
  const clusters = () => serviceClusters(registry.state, membership, epochMs(1_000_000));
  return { registry, membership, hear: reportServices, all, run, clusters, submit };
}

test("registers 1000 services in one log entry and writes none for health changes", async () => {
  const { run, clusters, hear: reportServices, all, membership } = await setUpCluster();
  expect(await run(60)).toBe(1);
  expect(clusters()).toHaveLength(SERVICES_EACH);
  expect(
    clusters().every(
      ({ state, numHosts, numDownHosts }) => state === "up" && numHosts === HOSTS && numDownHosts === 0,
    ),
  ).toBe(true);
  for (let n = 1; n <= HOSTS; n += 1) {
    reportServices(
      n,
      all.map((one) => ({ ...one, state: "fail", since: n })),
    );
    expect(await run(1)).toBe(0);
  }
  expect(clusters().every(({ state, numDownHosts }) => state === "down" && numDownHosts === HOSTS)).toBe(
    true,
  );
  const dead = membership.view("peer-7");
  membership.views.set("peer-7", { ...dead, liveness: "dead" });
  expect(await run(60)).toBe(0);
});

test("keeps the services of a host without a report, but drops one that is no longer reported", async () => {
  const { run, clusters, hear: reportServices, all, membership } = await setUpCluster();
  await run(1);
  const unknownView = { ...membership.view("peer-2"), report: null, liveness: "unknown" } as const;
  membership.views.set("peer-2", unknownView);
  reportServices(3, all.slice(1));
  expect(await run(5)).toBe(1);
  expect(clusters()[0]).toMatchObject({ binary: "daemon-0", numHosts: HOSTS - 1, numDownHosts: 1 });
  expect(clusters()[1]).toMatchObject({ binary: "daemon-1", numHosts: HOSTS, numDownHosts: 1 });
});

test("deletes an empty service cluster unless it has operator settings", async () => {
  const { run, clusters, hear: reportServices, submit } = await setUpCluster();
  await run(1);
  await submit({ type: "servicecluster.disable", id: 1, reason: "old" });
  for (let n = 1; n <= HOSTS; n += 1) reportServices(n, []);
  await run(5);
  expect(clusters()).toMatchObject([{ id: 1, disabled: true, numHosts: 0, state: "down" }]);
  await submit({ type: "servicecluster.enable", id: 1 });
  await run(5);
  expect(clusters()).toEqual([]);
});

test("registers a service that is first reported later", async () => {
  const { run, clusters, hear: reportServices, all } = await setUpCluster();
  await run(60);
  reportServices(1, [...all, service(SERVICES_EACH)]);
  expect(await run(60)).toBe(1);
  expect(clusters()).toHaveLength(SERVICES_EACH + 1);
});
