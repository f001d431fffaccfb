import { assert, beforeEach, expect, test } from "vitest";

import { jobCommand, type JobSpec } from "#shared/jobs/job-spec.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { plansFor } from "#shared/planner/job-planner.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { CREATE_CLUSTERS, renameJob, resize } from "#test/support/scaling-group-jobs.ts";
import {
  makeHostView,
  clusterViewOf,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

let log: RegistryLog;
beforeEach(() => {
  log = withHosts(1);
  for (const command of CREATE_CLUSTERS) log.must(command);
});

const submit = (job: JobSpec) => log.must(jobCommand(job, { name: "admin" }));
const names = () => [...log.state.scalingGroups.values()].map(({ name }) => name);

function plan(): CommandOf<"job.plans"> {
  const plans = plansFor({
    clusterView: clusterViewOf(log, [makeHostView()]),
    random: new Prng(1),
    at: epochMs(0),
  });
  assert(plans !== null, "no job waits for a plan");
  return { type: "job.plans", ...plans };
}

test.each<[string, Command]>([
  ["elasticClusters a", resize("a")],
  ["elasticClusters b", resize("b")],
  ["instances", { type: "instance.create", ...makeInstanceSpec(1), nics: [], host: "peer-1" }],
])("a batch of plans is refused after a change of %s, and succeeds when planned again", (what, change) => {
  submit(renameJob("a", "first"));
  submit(renameJob("b", "second"));
  const stale = plan();
  log.must(change);
  expect(log.apply(stale).result).toMatchObject({
    refusal: { kind: "precondition_failed", facts: { what } },
  });
  expect(names()).toEqual(["a", "b"]);
  log.must(plan());
  expect(names()).toEqual(["first", "second"]);
});

test("a change of another scaling group does not invalidate a plan", () => {
  submit(renameJob("a"));
  const planned = plan();
  log.must(resize("b"));
  log.must(planned);
  expect(names()).toEqual(["renamed", "b"]);
});

test("a repeated plan does not replace the job's next order, even without preconditions", () => {
  submit({ ops: [...renameJob("a", "first").ops, ...renameJob("b", "second").ops] });
  const first = { ...plan(), expect: [] };
  log.must(first);
  expect(log.apply(first).changes).toEqual([]);
  for (const { id, turn, steps } of first.plans)
    expect(log.apply({ type: "job.plan", id, turn, steps }).changes).toEqual([]);
  log.must(plan());
  expect(names()).toEqual(["first", "second"]);
});

test("the end of a superseded action leaves the scaling group locked", () => {
  const begin = {
    type: "elasticcluster.begin",
    id: "a",
    name: "TEST",
    status: "updating",
    reason: "",
  } as const;
  log.must({ ...begin, action: "old" });
  log.must({ ...begin, action: "new", force: true });
  log.must({ type: "elasticcluster.end", id: "a", action: "old" });
  expect(log.state.scalingGroups.get("a")?.action).toBe("new");
  log.must({ type: "elasticcluster.end", id: "a", action: "new" });
  expect(log.state.scalingGroups.get("a")?.action).toBeNull();
});
