import { expect, test } from "vitest";

import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import { RESTORE_TASK } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { MIGRATE_TASK } from "#shared/instances/move-plans.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { hasEnded } from "#shared/registry/records/job.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const SELF = "12D3KooWLocal";
const ERRORS = {
  election: new AppError("quorum_lost", { leader: null, missing: [] }),
  commit: new AppError("outcome_unknown", { key: null }),
  peer: new AppError("peer_unreachable", { peer: "other" }),
  refusal: new AppError("change_refused", { what: "restore", reason: "the backup is damaged" }),
};

/** Runs a job whose task fails `failures` times. Returns the job, and how often the task ran. */
async function run(work: string, error: AppError, failures: number, cancelsAt = Infinity) {
  const [registry, clock] = [new LocalRegistry(), new FakeClock()];
  await registry.submit(makeCluster(makeMember(1, { peer: SELF })), {
    by: "agent",
  });
  let runs = 0;
  const execute = async (): Promise<null> => {
    runs += 1;
    if (runs === cancelsAt) await registry.submit({ type: "job.cancel", id: 1 }, { by: "a" });
    if (runs <= failures) throw error;
    return null;
  };
  await using tasks = new HostTasks(
    { registry, clock, log: new RecordingLog() },
    { self: SELF, handlers: [{ name: work, execute }] },
  );
  tasks.start();
  const steps = [{ do: "hosts" as const, work, timeout_ms: 3_600_000, tasks: [{ peer: SELF, params: {} }] }];
  await registry.submit(jobCommand({ ops: [{ name: "TEST", params: {}, steps }] }, { name: "a" }), {
    by: "a",
  });
  const job = () => registry.state.jobs.get(1);
  await clock.until(() => hasEnded(job() ?? { status: "running" }), 3_600_000, 1000);
  return {
    status: job()?.status,
    error: job()?.ops[0]?.error?.kind,
    log: job()?.log.map(({ text }) => text),
    runs,
  };
}

test.each([
  [RESTORE_TASK, "election", 30],
  [RESTORE_TASK, "commit", 1],
  [RESTORE_TASK, "peer", 5],
  [MIGRATE_TASK, "election", 1],
] as const)("%s outlasts the error of the %s", async (work, cause, failures) => {
  const { status, runs, log } = await run(work, ERRORS[cause], failures);
  expect([status, runs]).toEqual(["success", failures + 1]);
  expect(log).toContainEqual(expect.stringContaining("trying again"));
});

test.each([
  [RESTORE_TASK, "refusal"],
  [MIGRATE_TASK, "peer"],
] as const)("%s fails at once for a %s", async (work, cause) => {
  expect(await run(work, ERRORS[cause], 1)).toMatchObject({ error: ERRORS[cause].kind, runs: 1 });
});

test("a host that stays unreachable fails the job before its deadline, with that error", async () => {
  expect(await run(RESTORE_TASK, ERRORS.peer, Infinity)).toMatchObject({ error: "peer_unreachable" });
});

test("a cancellation ends the retries", async () => {
  expect(await run(RESTORE_TASK, ERRORS.election, Infinity, 3)).toMatchObject({
    status: "canceled",
    runs: 3,
  });
});
