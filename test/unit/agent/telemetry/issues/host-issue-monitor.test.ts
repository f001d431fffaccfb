import { expect, test } from "vitest";

import { HostIssueMonitor } from "#agent/telemetry/issues/host-issue-monitor.ts";
import type { HostInstances, InstanceReport } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { PLAINTEXT_LOGINS } from "#test/support/fakes/plaintext-logins.ts";
import { FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";

test("publishes a persistent issue once, and clears it soon after a job resolves it", async () => {
  await using api = new FakeApi();
  const { registry, clock, log } = api;
  const requestStart = (started: number): void =>
    void registry.state.instances.set("web", {
      uuid: "web",
      wanted: "up",
      started,
      restarted: 0,
    } as Instance);
  let state: InstanceReport["state"] = "up";
  const reports = () =>
    ({ instances: [{ uuid: "web", state, end: { at: clock.now() } }] }) as unknown as HostInstances;
  const facts = api.inventory.current();
  using monitor = new HostIssueMonitor(
    {
      self: SELF_PEER,
      registry,
      clock,
      log,
      inventory: { current: () => ({ ...facts, live: { ...facts.live, storage: [] } }) },
      engines: { of: async () => [] },
      databaseBackups: { of: async () => [] },
      instances: { reports },
      logins: PLAINTEXT_LOGINS,
      backups: { failure: null },
      certificate: () => null,
    },
    { backsUp: true },
  );
  const issueCounts: number[] = [];
  monitor.onChange(() => issueCounts.push(monitor.current.length));
  requestStart(1);
  monitor.start();
  const pollStates = async (...states: readonly InstanceReport["state"][]): Promise<void> => {
    for (state of states) await clock.advance(5000);
  };
  await pollStates("failed", "up", "failed", "up");
  expect(issueCounts).toEqual([]);
  await pollStates("failed", "failed", "up", "failed", "up");
  expect(issueCounts).toEqual([1]);
  requestStart(2);
  registry.state.topicVersions.jobs += 1;
  await clock.advance(1000);
  expect(issueCounts).toEqual([1, 0]);
});
