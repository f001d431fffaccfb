import { expect, test } from "vitest";

import { issuesOf } from "#shared/issues/evaluate-rules.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

test("an instance that its host spares although it exceeds its memory limit is an issue", async () => {
  await using cluster = await ManifestCluster.start();
  const app = { image: "dummy+one", memory: "256M" };
  await cluster.apply({ instances: { greedy: app, modest: app } });
  const { registry, membership, clock } = cluster.api;
  const { uuid, host } = instanceNamed(cluster.state, "greedy") ?? expect.unreachable();
  const last = membership.view(host ?? "").report;
  if (last?.instances === undefined) throw new Error("the host has reported nothing");
  const instances = last.instances.instances.map((one) =>
    one.uuid === uuid ? { ...one, isOverLimit: true as const } : one,
  );
  membership.receive({ ...last, instances: { ...last.instances, instances } });

  const view = { registry: registry.state, membership, consensus: registry.status() };
  const issues = issuesOf({ ...view, self: "", now: clock.now(), uptimeMs: 0, split: null });
  expect(issues.filter(({ kind }) => kind === "instance_over_memory")).toMatchObject([
    {
      subject: "greedy",
      summary: expect.stringContaining("limit of 256 MiB"),
      remedy: expect.stringContaining("`memory`"),
    },
  ]);
});
