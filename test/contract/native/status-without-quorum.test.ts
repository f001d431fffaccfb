import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { agentTable } from "#agent/cli/status/agent-status.ts";
import type { HostRow } from "#shared/contract/issues-and-diagnostics.ts";
import type { AgentStatus } from "#shared/contract/native-api.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster({ host: "a" });
});
afterEach(() => api[Symbol.asyncDispose]());

const get = async (path: string): Promise<unknown> =>
  (await api.app.inject({ url: `/muster/v1/${path}`, headers: ADMIN })).json();

test("the status of a scaling group and its instances is unknown without quorum", async () => {
  const { scalingGroups, groupNodes, profiles, policies } = withScalingGroup("senlin.policy.batch-1.0").state;
  Object.assign(api.registry.state, { scalingGroups, groupNodes, profiles, policies });
  const expectStatus = async (status: string): Promise<void> => {
    expect(await get("elastic-clusters")).toMatchObject({ elastic_clusters: [{ status }] });
    expect(await get("elastic-clusters/farm")).toMatchObject({ status, instances: [{ status }, { status }] });
  };
  await expectStatus("active");
  vi.spyOn(api.registry, "status").mockReturnValue({ ...api.registry.status(), quorum: false });
  await expectStatus("unknown");
});

test("a host that is cut off does not count suspect voters as reachable", async () => {
  const status = (await get("status")) as AgentStatus;
  const voters = ["a", "b", "c"];
  const registry = { ...status.registry, voters, quorum: false, missing: [] };
  const hosts = voters.map((name) => ({ name, liveness: name === "a" ? "alive" : "suspect" }) as HostRow);
  expect(agentTable({ ...status, registry }, hosts)).toMatch(
    /^quorum +NO: 1 of 3 voters reachable, 2 required$/m,
  );
});
