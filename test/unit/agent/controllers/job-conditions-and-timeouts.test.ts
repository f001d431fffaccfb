import { expect, test } from "vitest";

import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import { HOST_TASK, JOIN_TASK } from "#shared/databases/plans/provisioning-tasks.ts";
import { SWITCHOVER_TASK } from "#shared/databases/plans/switchover.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

/** Returns a job's final status, given whether its host is alive in each second. */
async function statusAfter(work: string, aliveBySecond: readonly boolean[]): Promise<string | undefined> {
  const clock = new FakeClock();
  const registry = new LocalRegistry({ clock });
  registry.replace(withHosts(2).state);
  const step = {
    do: "hosts" as const,
    work,
    timeout_ms: 120_000,
    tasks: [{ peer: "peer-2", params: { replicaset: "gone", nodes: [] } }],
  };
  const spec = { ops: [{ name: "TEST", params: {}, steps: [step] }], locks: [] };
  await registry.submit(jobCommand(spec, { name: "admin@example.com" }), { by: "test" });
  const controller = new JobController({ registry, log: new RecordingLog() });
  for (const isAlive of aliveBySecond) {
    const alive = new Set(isAlive ? ["peer-1", "peer-2"] : ["peer-1"]);
    controller.run({ state: registry.state, alive, nowMs: clock.monotonicMs() });
    await clock.advance(1000);
  }
  return [...registry.state.jobs.values()].at(-1)?.status;
}

test.each([
  ["a switchover fails if its host is lost", SWITCHOVER_TASK, [true, false, false, false], "error"],
  [
    "a switchover waits for an agent restart",
    SWITCHOVER_TASK,
    [true, false, false, true, false, false],
    "running",
  ],
  ["a restore waits for a host reboot", "databases.restore", Array(60).fill(false), "running"],
  ["a busy host gets more time to start a database", HOST_TASK, Array(130).fill(true), "running"],
  ["a busy host eventually times out", HOST_TASK, Array(610).fill(true), "error"],
  ["a lost host gets no more time", HOST_TASK, Array(130).fill(false), "error"],
  ["a lost host's task succeeds if the registry shows it done", JOIN_TASK, Array(130).fill(false), "success"],
])("%s", async (_what, work, aliveBySecond, status) => {
  expect(await statusAfter(work, aliveBySecond)).toBe(status);
});
