import { beforeEach, expect, test } from "vitest";

import { jobCommand, type StepSpec } from "#shared/jobs/job-spec.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { JOB_STEPS_MAX, JOB_TIMES_MAX } from "#shared/registry/limits.ts";
import type { Job, JobTime } from "#shared/registry/records/job.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { kindOf, makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

const PROGRAM = { software_version: SOFTWARE_VERSION };
const [HOST, OTHER] = [1, 2].map((n) => makeMember(n).name);

let log: RegistryLog;
/** Timestamp of the next log entry, in epoch milliseconds. */
let now: number;

beforeEach(() => {
  log = new RegistryLog();
  now = 1000;
  apply(makeCluster(makeMember(1, PROGRAM)));
  apply({ type: "member.add", member: makeMember(2, PROGRAM) });
});

function apply(command: object) {
  const applied = log.apply(command, { at: now });
  expect(kindOf(applied), JSON.stringify(command)).toBeNull();
  return applied;
}

/** Advances the clock by `ms`, then applies the command. */
function applyAfter(ms: number, command: object): void {
  now += ms;
  apply(command);
}

function submit(steps: readonly StepSpec[], more: { locks?: { object: string }[]; depends?: number[] } = {}) {
  const { locks = [], depends = [] } = more;
  const id = log.state.nextJobId;
  const spec = { locks, depends: depends.map((job) => ({ job, statuses: [] })) };
  apply(jobCommand({ ops: [{ name: "TEST", params: {}, steps }], ...spec }, { name: "admin" }));
  return id;
}

function job(id: number): Job {
  return log.state.jobs.get(id) as Job;
}

const times = (id: number): readonly JobTime[] | undefined => job(id).times;

function taskReport(id: number, more: object = {}, task = 0): object {
  const outcome = { ok: true, result: null };
  return { type: "job.report", id, turn: job(id).turn, task, outcome, ...more };
}

const on = (...peers: readonly number[]): StepSpec => ({
  do: "hosts",
  work: "make",
  timeout_ms: 1000,
  tasks: peers.map((n) => ({ peer: `peer-${n}`, params: {} })),
});
const zone = (name: string): StepSpec => ({ do: "commands", commands: [{ type: "zone.create", name }] });
const named: StepSpec = {
  do: "until",
  timeout_ms: 1000,
  conditions: [{ topic: "zones", id: "1", is: { field: "name", in: ["a"] } }],
};

test("records a job's waits and each step's duration and host", () => {
  const locks = [{ object: "instances/x" }];
  const [first, second] = [submit([on(1)], { locks }), submit([on(2)], { locks })];
  const third = submit([zone("b"), on(1, 2), named, zone("c")], { locks, depends: [first] });
  applyAfter(40, taskReport(first, { ran: 30 }));
  applyAfter(100, taskReport(second));
  applyAfter(200, taskReport(third, { ran: 190 }, 1));
  applyAfter(50, taskReport(third, { ran: 240 }, 0));
  applyAfter(7, { type: "zone.rename", id: 1, name: "a" });
  applyAfter(3, { type: "job.advance" });
  expect(times(first)).toEqual([{ do: "hosts", on: "make", host: HOST, ms: 40, ran: 30, serial: 1 }]);
  expect(times(third)).toEqual([
    { do: "jobs", on: "1", ms: 40, serial: 1 },
    { do: "lock", on: "instances/x", behind: second, from: 40, ms: 100, serial: 2 },
    { do: "commands", on: "zone.create", from: 140 },
    { do: "hosts", on: "make", hosts: 2, host: HOST, from: 140, ms: 250, ran: 240, serial: 3 },
    { do: "until", on: "zones/1", field: "name", from: 390, ms: 10, serial: 4 },
    { do: "commands", on: "zone.create", from: 400 },
  ]);
  expect(job(third).status).toBe("success");
  expect(decodeState(encodeState(log.state))).toEqual(log.state);
});

test("a multi-host step names the host that failed", () => {
  const id = submit([on(1, 2)]);
  applyAfter(
    5,
    taskReport(id, { outcome: { ok: false, error: { kind: "no_change", facts: {} } }, ran: 4 }, 1),
  );
  applyAfter(5, taskReport(id, { ran: 9 }));
  expect(times(id)).toEqual([{ do: "hosts", on: "make", hosts: 2, host: OTHER, ms: 10, ran: 4, serial: 1 }]);
});

test("records a host replaced mid-step and the error of a lenient step", () => {
  const id = submit([{ ...on(1), lenient: true } as StepSpec]);
  applyAfter(30, { type: "job.move", id, turn: 1, from: ["peer-1"], to: "peer-2" });
  applyAfter(9, { type: "job.expire", id, turn: 2 });
  expect(job(id).status).toBe("success");
  const facts = (peer: string | undefined) => ({ facts: { peer } });
  expect(times(id)).toMatchObject([
    { host: HOST, ms: 30, error: { kind: "peer_unreachable", ...facts(HOST) } },
    { host: OTHER, from: 30, ms: 9, error: { kind: "peer_timeout", ...facts(OTHER) } },
  ]);
});

test("records the durations of plan and pause steps", () => {
  const id = submit([{ do: "plan", order: {}, timeout_ms: 1000 }]);
  expect(times(id)).toEqual([{ do: "plan", open: true }]);
  applyAfter(20, {
    type: "job.plans",
    plans: [{ id, turn: job(id).turn, steps: [{ do: "pause", ms: 30 }, zone("a") as never] }],
    expect: [],
  });
  applyAfter(30, { type: "job.expire", id, turn: 2 });
  expect(times(id)).toEqual([
    { do: "plan", ms: 20, serial: 1 },
    { do: "pause", from: 20, ms: 30, serial: 2 },
    { do: "commands", on: "zone.create", from: 50 },
  ]);
});

test("keeps the longest steps when the timeline is full", () => {
  const zones = [1, 2, 3].map((n) => zone(`z${n}`));
  const hosts = Array.from({ length: JOB_STEPS_MAX }, () => on(1));
  const ops = [zones, hosts, hosts].map((steps) => ({ name: "TEST", params: {}, steps }));
  const id = log.state.nextJobId;
  apply(jobCommand({ ops }, { name: "admin" }));
  for (let n = 1; job(id).endedAt === null; n += 1) applyAfter(n, taskReport(id));
  const kept = times(id) ?? [];
  expect(kept.length).toBe(JOB_TIMES_MAX);
  expect(kept.some((one) => one.do === "commands")).toBe(false);
  expect(kept.at(-1)?.ms).toBe(Math.max(...kept.map(({ ms = 0 }) => ms)));
});
