import { afterEach, beforeEach, expect, test } from "vitest";

import { acceptsRequests } from "#shared/scaling-groups/balancer-backends.ts";

import { PROFILE, SenlinFixture } from "./senlin-fixture.ts";

// Tests updates of a load-balanced cluster with more batches than one plan holds.

const SIZE = 11;

let api: SenlinFixture;
/** The lowest number of nodes that the load balancer has had. */
let fewestServing: number;

const nodes = () => [...api.registry.state.groupNodes.values()];
const profileNames = () => nodes().map(({ profile }) => api.registry.state.profiles.get(profile)?.name);
const lastJob = () => api.registry.state.jobs.get(api.registry.state.nextJobId - 1);

async function update(profile: string): Promise<void> {
  await api.requestOk("PATCH", "/v1/clusters/farm", { cluster: { profile_id: profile } });
}

/** Calls `act` once, when this many nodes run the new profile. */
function whenUpdated(count: number, act: () => void): void {
  let isDone = false;
  api.registry.onChange(() => {
    if (isDone || profileNames().filter((name) => name === "new").length < count) return;
    isDone = true;
    act();
  });
}

beforeEach(async () => {
  api = await SenlinFixture.started();
  api.balancer = "0.0.0.0";
  for (const name of ["old", "new"])
    await api.requestOk("POST", "/v1/profiles", { profile: { name, spec: PROFILE } });
  await api.requestOk("POST", "/v1/clusters", {
    cluster: { name: "farm", profile_id: "old", desired_capacity: SIZE },
  });
  for (const [name, spec] of Object.entries({
    balance: { type: "senlin.policy.loadbalance", version: "1.3", properties: {} },
    batch: { type: "senlin.policy.batch", version: "1.0", properties: { max_batch_size: 1, pause_time: 0 } },
  })) {
    await api.requestOk("POST", "/v1/policies", { policy: { name, spec } });
    await api.requestOk("POST", "/v1/clusters/farm/actions", { policy_attach: { policy_id: name } });
  }
  fewestServing = SIZE;
  api.registry.onChange(() => {
    const [cluster = { id: "", action: null }] = api.registry.state.scalingGroups.values();
    fewestServing = Math.min(fewestServing, nodes().filter((node) => acceptsRequests(cluster, node)).length);
  });
});
afterEach(() => api[Symbol.asyncDispose]());

test("an update keeps the nodes' IDs and the full number of them in service", async () => {
  const ids = nodes().map(({ id }) => id);
  await update("new");
  expect([lastJob()?.status, fewestServing]).toEqual(["success", SIZE]);
  expect([nodes().map(({ id }) => id), profileNames()]).toEqual([ids, Array(SIZE).fill("new")]);
});

test("a failure in a late batch restores all nodes", async () => {
  whenUpdated(SIZE, () => {
    for (const { instance, work } of nodes()) if (work === "update") api.broken.set(instance, "out of luck");
  });
  await update("new");
  expect(JSON.stringify(lastJob()?.ops[0]?.error)).toMatch(/was rolled back.*out of luck/);
  expect([profileNames(), nodes().map(({ status }) => status)]).toEqual([
    Array(SIZE).fill("old"),
    Array(SIZE).fill("active"),
  ]);
});

test("a canceled update leaves no spare, and an update to the cluster's own profile undoes it", async () => {
  whenUpdated(
    3,
    () =>
      void api.request("PATCH", `/v1/actions/${String(lastJob()?.ops[0]?.params["id"])}`, {
        action: { status: "CANCELLED" },
      }),
  );
  await update("new");
  expect([lastJob()?.status, nodes().length, profileNames().includes("new")]).toEqual([
    "canceled",
    SIZE,
    true,
  ]);
  await update("old");
  expect([lastJob()?.status, profileNames()]).toEqual(["success", Array(SIZE).fill("old")]);
});

test("nodes with disks get no spares, whose data would be deleted with them", async () => {
  const spec = {
    type: "muster.instance",
    version: "1.0",
    properties: { system: "i", memory: 16, disks: [16] },
  };
  for (const name of ["stateful", "stateful-new"])
    await api.requestOk("POST", "/v1/profiles", { profile: { name, spec } });
  await api.requestOk("POST", "/v1/clusters/farm/actions", { policy_detach: { policy_id: "balance" } });
  await api.requestOk("POST", "/v1/clusters", {
    cluster: { name: "store", profile_id: "stateful", desired_capacity: 2 },
  });
  await api.requestOk("POST", "/v1/clusters/store/actions", { policy_attach: { policy_id: "balance" } });
  let most = 0;
  api.registry.onChange(() => void (most = Math.max(most, nodes().length)));
  await api.requestOk("PATCH", "/v1/clusters/store", { cluster: { profile_id: "stateful-new" } });
  await api.settle(30);
  expect([lastJob()?.status, most]).toEqual(["success", SIZE + 2]);
});
