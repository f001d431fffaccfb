import { expect, test } from "vitest";

import { scaleSteps } from "#shared/databases/plans/provision-replica-set.ts";
import { issuesOf } from "#shared/issues/evaluate-rules.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import { databaseIn, SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";
import { makeMember } from "#test/support/registry-log.ts";

/** Creates a database with one replica on one host, whose cluster then grows to `grownTo`. */
function fixture({ grownTo = 3, isManaged = true, engines = ["redis"] } = {}) {
  const set = { name: "shop", ...(isManaged && { copies: 1 }) };
  const log = withReplicaSet(["a"], { hosts: 1, engine: "redis", set });
  const grant = { replicaset: SET, term: 0, node: "a", position: null, version: 1, reason: "new" };
  log.must({ type: "master.grant", ...grant });
  for (let n = 2; n <= grownTo; n += 1) {
    log.must({ type: "member.add", member: makeMember(n) });
    log.must({ type: "member.activate", peer: `peer-${n}` });
  }
  const { liveness, report } = makeHostView();
  const host = { liveness, report: report && { ...report, engines } };
  const view = clusterViewOf(log, [host, host, host]);
  const consensus = { quorum: true, halted: null, ageMs: 0, missing: [], config: { voters: [] } };
  const context = { ...view, consensus, now: log.state.at, self: "peer-1", split: null };
  const advice = () =>
    issuesOf(context as unknown as IssueContext).filter(({ kind }) => kind === "database_single_replica");
  const isRecordedBy = (count: number, lost: readonly string[] = []) =>
    JSON.stringify(scaleSteps(view, databaseIn(log), { count, uuids: ["b", "c"], lost })).includes(
      "single_by_choice",
    );
  return { log, advice, isRecordedBy };
}

test("a database from the cluster's first host is advised to grow once there are three", () => {
  expect(fixture().advice()).toMatchObject([
    {
      subject: "shop",
      advisory: true,
      command: "muster databases scale shop 3",
      meaning: expect.stringContaining("`muster databases scale shop 1`"),
    },
  ]);
  expect(fixture({ engines: [] }).advice()[0]?.remedy).toMatch(/^Install redis-server on 3 hosts/);
});

test.each([
  ["in a cluster of two hosts", { grownTo: 2 }],
  ["that was assembled by hand", { isManaged: false }],
])("a single replica %s gets no advice", (_, options) => {
  expect(fixture(options).advice()).toEqual([]);
});

test("only a request for one replica among three hosts is recorded as a choice", () => {
  const { isRecordedBy } = fixture();
  expect([isRecordedBy(1), isRecordedBy(3), isRecordedBy(1, ["gone"])]).toEqual([true, false, false]);
  expect(fixture({ grownTo: 2 }).isRecordedBy(1)).toBe(false);
});

test("the choice ends the advice, and lasts until the number of replicas changes", () => {
  const { log, advice } = fixture();
  log.must({ type: "database.change", uuid: SET, single_by_choice: true });
  log.must({ type: "database.change", uuid: SET, promise: "safe" });
  expect(advice()).toEqual([]);
  for (const copies of [2, 1]) log.must({ type: "database.change", uuid: SET, copies });
  expect(advice()).toHaveLength(1);
});
