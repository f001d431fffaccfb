import { describe, expect, test } from "vitest";

import { ReplicaSetCreator } from "#agent/databases/tasks/provision-replica-set.ts";
import { CHANGE_TASK } from "#shared/databases/plans/update-replica-set.ts";
import { JOIN_TASK } from "#shared/databases/plans/provisioning-tasks.ts";
import { overdueOutcome } from "#shared/databases/plans/task-timeouts.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { PLAINTEXT_LOGINS } from "#test/support/fakes/plaintext-logins.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { stagedConfiguration } from "#shared/registry/queries/staged-configuration.ts";

const peer = "peer-1";
const SET = { replicaset: "s", engine: "redis" };
const scaledTo = (...uuids: string[]) => ({
  ...SET,
  name: "shop",
  promise: "fast",
  memory: null,
  port: null,
  nodes: uuids.map((uuid, i) => ({ uuid, peer, port: 7000 + i })),
});

/** Sets up a replica set with nodes `a` and `b`, and a job waiting on one task. */
function withTask(work: string, params: Record<string, unknown>) {
  const log = withHosts(1);
  const { state } = log;
  const engines = ["a", "b", "c", "d"].map((uuid) => ({ uuid, name: uuid, engine: "redis" as const }));
  log.must({ type: "zone.create", name: "zone" });
  log.must({ type: "member.update", peer, engines });
  for (const uuid of ["a", "b"])
    log.must({ type: "node.register", uuid, zone_id: 1, uri: `${uuid}:1`, cfg: {} });
  log.must({
    type: "replicaset.create",
    uuid: "s",
    name: "shop",
    nodes: [{ uuid: "a", master: true }, { uuid: "b" }],
  });
  log.must({ type: "config.apply" });
  log.must({ type: "master.grant", replicaset: "s", term: 0, node: "a", position: null, version: 1 });
  log.must({ type: "master.writes", replicaset: "s", term: state.masters.get("s")?.term ?? 0 });
  const steps = [{ do: "hosts" as const, work, timeout_ms: 1000, tasks: [{ peer, params }] }];
  const job = Number(log.must(jobCommand({ ops: [{ name: "X", params: {}, steps }] }, { name: "a" }))["id"]);
  const submit = (command: Command): never => {
    log.must(command);
    throw new Error("the host dies");
  };
  const { taskHandlers } = new ReplicaSetCreator({
    registry: { state, submit },
    clock: { now: () => 0 },
    logins: PLAINTEXT_LOGINS,
  } as never);
  const task = { job, params, signal: new AbortController().signal, appendLog: () => {} };
  return {
    log,
    runUntilFirstCommit: () => taskHandlers.find(({ name }) => name === work)?.execute(task),
    overdue: () => overdueOutcome(state, job, work, { peer, params, outcome: null }),
  };
}

describe("a host that dies after its first commit", () => {
  test.each([
    ["scale up", JOIN_TASK, scaledTo("a", "b", "c", "d")],
    ["scale down", JOIN_TASK, scaledTo("a")],
    ["change", CHANGE_TASK, { ...SET, memory: 2 ** 27, new_password: true, name: "store" }],
  ])("leaves a complete %s, and the job succeeds", async (_, work, params) => {
    const { log, runUntilFirstCommit, overdue } = withTask(work, params);
    expect(overdue()).toBeNull();
    await expect(runUntilFirstCommit()).rejects.toThrow("the host dies");
    expect(appliedConfiguration(log.state)).toMatchObject({ version: 2, ...stagedConfiguration(log.state) });
    expect([overdue()?.ok, invariantViolations(log.state)]).toEqual([true, []]);
  });
});

test("a timed-out change of a database whose deletion is staged succeeds only by its own commit", async () => {
  const { log, runUntilFirstCommit, overdue } = withTask(CHANGE_TASK, { ...SET, memory: 2 ** 27 });
  log.must({ type: "replicaset.delete", uuid: "s" });
  log.must({ type: "sharding.change" });
  expect(overdue()).toBeNull();
  await expect(runUntilFirstCommit()).rejects.toThrow("the host dies");
  expect(overdue()?.ok).toBe(true);
});

test("a rejected command rolls back the whole change", async () => {
  const { log, runUntilFirstCommit, overdue } = withTask(JOIN_TASK, scaledTo("a", "b", "c", "unknown"));
  const before = stagedConfiguration(log.state);
  await expect(runUntilFirstCommit()).rejects.toThrow("node_not_discovered");
  expect([stagedConfiguration(log.state), overdue()]).toEqual([before, null]);
});
