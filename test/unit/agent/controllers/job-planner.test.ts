import { expect, test, vi } from "vitest";

import { Planner } from "#agent/controllers/job-planner.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { CREATE_CLUSTERS, renameJob, resize } from "#test/support/scaling-group-jobs.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

test("the leader plans again if the scaling group changes before the commit", async () => {
  const clock = new FakeClock();
  const registry = new LocalRegistry({ clock });
  registry.replace(withHosts(1).state);
  registry.applyAsSnapshot(...CREATE_CLUSTERS, jobCommand(renameJob("a"), { name: "admin" }));
  const planner = new Planner({
    registry,
    clock,
    membership: new FakeMembership("peer-1"),
    log: new RecordingLog(),
  });
  const runOnce = () =>
    new Promise((resolve) => {
      planner.run({ state: registry.state, runAgain: resolve });
    });
  const commit = registry.submit.bind(registry);
  vi.spyOn(registry, "submit").mockImplementationOnce((command, options) => {
    registry.applyAsSnapshot(resize("a"));
    return commit(command, options);
  });

  await runOnce();
  expect(registry.state.scalingGroups.get("a")?.name).toBe("a");
  expect(registry.state.jobs.get(1)?.status).toBe("running");
  await runOnce();
  expect(registry.state.scalingGroups.get("a")?.name).toBe("renamed");
});
