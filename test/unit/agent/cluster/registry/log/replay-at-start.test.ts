import { expect, test } from "vitest";

import { RegistryCluster } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

test("a restarted registry has applied its committed log when it resumes, even without a quorum", async () => {
  const replicas = await RegistryCluster.form(3);
  const host = replicas.host(1);
  for (let n = 1; n <= 30; n += 1) await replicas.createZone(host, `z${n}`);
  await replicas.settled();
  const { index } = host.replica.state;
  await host.replica.stop();
  for (const other of [2, 3]) await replicas.kill(replicas.host(other));
  const identity = host.disk.visible.cluster ?? expect.unreachable();
  await host.replica.resume(identity);
  expect(host.replica.state.index).toBe(index);
});
