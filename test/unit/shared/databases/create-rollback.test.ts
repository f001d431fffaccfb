import { expect, test } from "vitest";

import { orderStep } from "#shared/databases/plans/plan-dispatch.ts";
import { DROP_TASK, JOIN_TASK } from "#shared/databases/plans/provisioning-tasks.ts";
import { createDatabaseSteps } from "#shared/databases/plans/provision-replica-set.ts";
import { RESTORE_TASK } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { overdueOutcome } from "#shared/databases/plans/task-timeouts.ts";
import { SWITCHOVER_TASK } from "#shared/databases/plans/switchover.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { awaitedStep } from "#shared/registry/queries/jobs.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { makeHostView, clusterViewOf, withHosts } from "#test/support/instances/instance-builders.ts";

/** Runs a database creation job until its replica set is applied and a primary is chosen. */
function startCreateJob({ fromBackup = false } = {}) {
  const log = withHosts(1);
  const { state } = log;
  const { liveness, report } = makeHostView();
  const clusterView = clusterViewOf(log, [{ liveness, report: report && { ...report, engines: ["redis"] } }]);
  const set = {
    replicaset: "s",
    name: "shop",
    engine: "redis",
    promise: "fast",
    memory: null,
    port: null,
  } as const;
  const restore = orderStep({ what: "restore_database", replicaset: "s", backup: "b", from: "peer-1" });
  const { steps } = createDatabaseSteps(
    clusterView,
    { ...set, copies: ["a"] },
    fromBackup ? restore : undefined,
  );
  const id = Number(log.must(jobCommand({ ops: [{ name: "X", params: {}, steps }] }, { name: "a" }))["id"]);
  const job = () => state.jobs.get(id) as Job;
  const finishStep = () =>
    log.must({ type: "job.report", id, turn: job().turn, task: 0, outcome: { ok: true, result: null } });
  const primary = () => ({ replicaset: "s", term: state.masters.get("s")?.term ?? 0 });
  const grant = () => log.must({ type: "master.grant", ...primary(), node: "a", position: null, version: 1 });
  finishStep();
  log.must({ type: "zone.create", name: "zone" });
  log.must({
    type: "member.update",
    peer: "peer-1",
    engines: [{ uuid: "a", name: "shop", engine: "redis" }],
  });
  log.must({ type: "node.register", uuid: "a", zone_id: 1, uri: "a:1", cfg: {} });
  log.must({
    type: "replicaset.create",
    uuid: "s",
    name: "shop",
    copies: 1,
    nodes: [{ uuid: "a", master: true }],
  });
  log.must({ type: "config.apply" });
  grant();
  return {
    log,
    id,
    job,
    finishStep,
    primary,
    grant,
    expire: () => log.must({ type: "job.expire", id, turn: job().turn }),
    serve: () => log.must({ type: "master.serve", ...primary(), lease_ms: null }),
    records: () => [
      state.nodes.size,
      state.replicaSets.size,
      state.masters.size,
      appliedConfiguration(state)?.replicaSets.length,
    ],
  };
}
const [NONE, ALL] = [
  [0, 0, 0, 0],
  [1, 1, 1, 1],
];

test("a create that times out is rolled back, and fails once its replicas are dropped", () => {
  const { log, job, expire, finishStep, records } = startCreateJob();
  expire();
  expect(records()).toEqual(NONE);
  expect(awaitedStep(job())).toMatchObject({ work: DROP_TASK });
  finishStep();
  expect(job()).toMatchObject({ status: "error", ops: [{ error: { kind: "peer_timeout" } }] });
  expect(invariantViolations(log.state)).toEqual([]);
});

test("a create is rolled back even if its replica is staged for another replica set", () => {
  const { log, expire, records } = startCreateJob();
  log.must({ type: "replicaset.delete", uuid: "s" });
  log.must({ type: "replicaset.create", uuid: "other", nodes: [{ uuid: "a", master: true }] });
  expire();
  expect(records()).toEqual([1, 1, 0, 0]);
});

test("a canceled create is rolled back", () => {
  const { log, id, job, expire, records } = startCreateJob();
  log.must({ type: "job.cancel", id });
  expire();
  expect([job().status, records()]).toEqual(["canceled", NONE]);
});

test("a successful create skips its rollback", () => {
  const { job, finishStep, records } = startCreateJob();
  finishStep();
  expect([job().status, job().ops[0]?.result, records()]).toEqual([
    "success",
    { replicaset: "s", name: "shop" },
    ALL,
  ]);
});

test("a database that may have acknowledged a write is not rolled back", () => {
  const { job, serve, expire, records } = startCreateJob();
  serve();
  expire();
  expect([job().status, records()]).toEqual(["error", ALL]);
});

test.each([false, true])(
  "a create from a backup is rolled back until the restore is committed (%s)",
  (isCommitted) => {
    const { log, id, job, serve, finishStep, expire, records } = startCreateJob({ fromBackup: true });
    serve();
    finishStep();
    if (isCommitted) log.must({ type: "master.restore", replicaset: "s", node: "a", job: id });
    expire();
    expect([records(), awaitedStep(job())]).toMatchObject(
      isCommitted ? [ALL, null] : [NONE, { tasks: [{ params: { keeps: true } }] }],
    );
  },
);

test("a timed-out task gets its outcome from the registry state", () => {
  const { log, id, serve, primary, grant } = startCreateJob();
  const task = {
    peer: "peer-1",
    params: { replicaset: "s", node: "a", nodes: [{ uuid: "a" }] },
    outcome: null,
  };
  const outcome = (work: string) => JSON.stringify(overdueOutcome(log.state, id, work, task));
  expect([JOIN_TASK, RESTORE_TASK, SWITCHOVER_TASK].map(outcome)).toEqual(["null", "null", "null"]);
  serve();
  expect(outcome(JOIN_TASK)).toContain("the database was created");
  log.must({ type: "master.writes", ...primary() });
  expect(outcome(JOIN_TASK)).toContain('"ok":true');
  log.must({ type: "master.restore", replicaset: "s", node: "a", job: id });
  expect(outcome(RESTORE_TASK)).toContain("the restore is committed");
  expect(outcome(SWITCHOVER_TASK)).toContain("a new primary is being chosen");
  grant();
  log.must({ type: "master.writes", ...primary() });
  expect(outcome(RESTORE_TASK)).toMatch(/"ok":false.*login has not queried it/);
});
