import { expect, test } from "vitest";

import { RegistryCluster } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

test("two learners that pull from each other both detect a dead leader", async () => {
  const replicas = new RegistryCluster();
  const firstHost = await replicas.createCluster();
  await replicas.write(firstHost, { type: "cluster.configure", candidate_pool_size: 1 });
  const learners = [await replicas.join(), await replicas.join()];
  const knownLeaders = (): (string | null)[] => learners.map(({ replica }) => replica.status().leader);
  await replicas.clock.until(() => knownLeaders().every((leader) => leader === firstHost.peer));
  expect(learners.map(({ replica }) => replica.status().role)).toEqual(["learner", "learner"]);

  await replicas.kill(firstHost);
  await replicas.clock.until(() => knownLeaders().every((leader) => leader === null));
  expect(learners.map(({ replica }) => replica.status().quorum)).toEqual([false, false]);
});
