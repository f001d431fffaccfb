import { expect, test } from "vitest";

import { followerOf, RegistryCluster } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

test("a log entry records the login that submitted the command", async () => {
  const replicas = await RegistryCluster.form(3);
  const login = { uid: 1, salt: "c2FsdA==" };
  const { replica, disk } = followerOf(replicas);
  await replicas.wait(replica.submit({ type: "zone.create", name: "a" }, { by: "admin", login }));
  const written = disk.visible.entries.map(({ data }) => data).find((data) => data.includes("zone.create"));
  expect(JSON.parse(written ?? "{}")).toMatchObject({ by: "admin", login });
});
