import { expect, test } from "vitest";

import { DELETION_HOOK_TASK } from "#shared/scaling-groups/plans/deletion-hook.ts";
import { SETTLE_TASK } from "#shared/instances/job-steps.ts";
import { timelineOf, timingLogLines, TASK_DESCRIPTIONS } from "#shared/jobs/timeline.ts";
import { epochMs } from "#shared/lib/time.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Job, JobTime } from "#shared/registry/records/job.ts";
import { read, repositoryFiles } from "#test/tidy/repository-files.ts";

const state = emptyState();
state.instances.set("i1", { name: "web1" } as Instance);
state.scalingGroups.set("c1", { name: "farm" } as ScalingGroup);

function jobWith(...times: readonly JobTime[]): Job {
  const ops = [{ params: { instance_name: "gone1" } }];
  return { receivedAt: epochMs(1000), ops, log: [], times } as unknown as Job;
}

test.each<[JobTime, string]>([
  [{ do: "jobs", on: "12" }, "wait for job 12"],
  [{ do: "lock", on: "instances/i1", behind: 7 }, "wait for the lock on instance web1, behind job 7"],
  [{ do: "lock", on: "databases/d1", behind: 7 }, "wait for the lock on databases/d1, behind job 7"],
  [{ do: "place" }, "wait until fewer than 64 jobs are running"],
  [{ do: "filter", on: "f1" }, "wait while job filter f1 holds the job"],
  [{ do: "commands", on: "zone.create" }, "change the registry (zone.create)"],
  [
    { do: "until", on: "elasticClusters/c1", field: "working" },
    "wait for the instances of scaling group farm",
  ],
  [{ do: "until", on: "instances/i2" }, "wait until instance gone1 is deleted"],
  [{ do: "until", on: "zones/4", field: "name" }, "wait for the name of zones/4"],
  [{ do: "hosts", on: SETTLE_TASK }, "create, start or stop the instance"],
  [{ do: "hosts", on: "of.tomorrow", hosts: 3 }, "of.tomorrow (the last of 3 hosts)"],
  [{ do: "node", on: "n1", host: "h2", former: "h1" }, "instance n1, moved from h1"],
])("%j reads as: %s", (time, text) => {
  expect(timelineOf(state, jobWith(time))[0]?.text).toBe(text);
});

test("every host task type has a description", () => {
  const sources = repositoryFiles().filter((file) => /^(agent|shared)\/.*\.ts$/.test(file));
  const all = sources.flatMap((file) => read(file).match(/(?<=const \w+_TASK = ")[^"]+/g) ?? []);
  expect(all).toContain(SETTLE_TASK);
  expect(all.filter((work) => TASK_DESCRIPTIONS[work] === undefined)).toEqual([]);
});

test("a running step lists the hosts that have not reported", () => {
  for (const peer of ["a", "b"]) state.members.set(peer, { name: `host-${peer}` } as Member);
  const tasks = ["a", "b", "c", "d", "e"].map((peer) => ({
    peer,
    outcome: peer === "a" ? { ok: true } : null,
  }));
  const job = {
    ...jobWith({ do: "hosts", on: "make", hosts: 5, host: "host-a", open: true }),
    ops: [{ status: "running", params: {}, steps: [{ do: "hosts", tasks }] }],
    status: "running",
    waits: true,
  } as unknown as Job;
  expect(timelineOf(state, job)[0]).toMatchObject({ text: "make", host: "host-b, c, d and 1 more" });
});

test("separates wait time from run time and lists nodes after the step that awaited them", () => {
  const error = { kind: "peer_timeout", facts: { peer: "h3" } } as const;
  const job = jobWith(
    { do: "hosts", on: SETTLE_TASK, host: "h1", ms: 500, ran: 300, serial: 1 },
    { do: "node", on: "n1", host: "h2", from: 500, ms: 80, serial: 2 },
    { do: "until", on: "elasticClusters/c1", field: "working", from: 500, ms: 100, serial: 3 },
    { do: "commands", on: "elasticcluster.end", from: 600 },
    { do: "hosts", on: DELETION_HOOK_TASK, host: "h3", from: 600, ms: 50, error, serial: 4 },
    { do: "pause", from: 650, open: true },
  );
  const shown = timelineOf(state, job);
  expect(shown.map((one) => [one.do, one.beganAt, one.endedAt, one.waited, one.ran])).toEqual([
    ["hosts", 1000, 1500, 200, 300],
    ["until", 1500, 1600, 100, 0],
    ["node", 1500, 1580, 0, 80],
    ["commands", 1600, 1600, 0, 0],
    ["hosts", 1600, 1650, 50, 0],
    ["pause", 1650, null, 0, 0],
  ]);
  expect(timingLogLines(state, job)).toEqual([
    {
      serial: 1,
      op: 0,
      at: 1500,
      text: "create, start or stop the instance: 0.30 s on h1, after waiting 0.20 s",
    },
    { serial: 2, op: 0, at: 1580, text: "instance n1: 0.08 s on h2" },
    { serial: 3, op: 0, at: 1600, text: "wait for the instances of scaling group farm: 0.10 s" },
    {
      serial: 4,
      op: 0,
      at: 1650,
      text: "call the webhook: 0.05 s on h3: h3 did not respond in time",
    },
  ]);
});
