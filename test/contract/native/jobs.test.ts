import { Value } from "typebox/value";
import { afterEach, beforeEach, expect, test } from "vitest";

import { Job, JobList } from "#shared/contract/jobs.ts";
import { jobCommand, type StepSpec } from "#shared/jobs/job-spec.ts";
import { ADMIN, FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";

// Jobs over the native API: docs/reference/api/native.md.

const PENDING_HOST_STEP: StepSpec = {
  do: "hosts",
  work: "make",
  timeout_ms: 1000,
  tasks: [{ peer: SELF_PEER, params: {} }],
};

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function send(method: "GET" | "DELETE", path: string, headers = {}) {
  return api.app.inject({ method, url: `/muster/v1/${path}`, headers: { ...ADMIN, ...headers } });
}

async function submit(name: string, ...steps: readonly StepSpec[]): Promise<void> {
  const ops = [{ name, params: { password: "x", size: 1 }, steps }];
  await api.registry.submit(jobCommand({ ops }, { name: "admin" }), { by: "admin" });
}

test("GET jobs lists jobs; GET jobs/ID returns the outcome with secrets masked", async () => {
  await submit("GROUP_ADD", { do: "commands", commands: [{ type: "zone.delete", id: 7 }] });
  await submit("INSTANCE_CREATE", PENDING_HOST_STEP);
  const list = await send("GET", "jobs");
  expect(Value.Check(JobList, list.json())).toBe(true);
  expect(list.json()).toMatchObject({
    jobs: [
      { id: 1, status: "error", summary: ["GROUP_ADD"], by: "admin" },
      { id: 2, status: "running", summary: ["INSTANCE_CREATE"], ended_at_ms: null },
    ],
  });
  const one = await send("GET", "jobs/1");
  expect(Value.Check(Job, one.json())).toBe(true);
  expect(one.json<Job>().operations).toEqual([
    {
      name: "GROUP_ADD",
      title: "GROUP_ADD",
      params: { password: "[secret]", size: 1 },
      status: "error",
      result: null,
      error: {
        code: "zone_not_found",
        class: "not_found",
        message: "the zone 7 does not exist",
        facts: { zone: "7" },
      },
    },
  ]);
});

test("jobs include step timings", async () => {
  await submit(
    "INSTANCE_CREATE",
    { do: "commands", commands: [{ type: "zone.create", name: "a" }] },
    PENDING_HOST_STEP,
  );
  const one = (await send("GET", "jobs/1")).json<Job>();
  expect(Value.Check(Job, one)).toBe(true);
  const open = { began_at_ms: one.received_at_ms, ended_at_ms: null, waited_ms: 0, ran_ms: 0, error: null };
  expect(one.times).toEqual([
    {
      ...open,
      kind: "commands",
      operation: 0,
      text: "change the registry (zone.create)",
      ended_at_ms: one.received_at_ms,
      host: null,
    },
    {
      ...open,
      kind: "hosts",
      operation: 0,
      text: "make",
      host: api.registry.state.members.get(SELF_PEER)?.name,
    },
  ]);
});

test("a read with the index of the last change waits for the next one", async () => {
  await submit("INSTANCE_CREATE", PENDING_HOST_STEP);
  const { index } = (await send("GET", "jobs/1")).json<Job>();
  const blockingRead = send("GET", `jobs/1?index=${index}&wait=60s`);
  await send("GET", "jobs");
  const outcome = { ok: true as const, result: "there" };
  await api.registry.submit({ type: "job.report", id: 1, turn: 1, task: 0, outcome }, { by: "agent" });
  expect((await blockingRead).json()).toMatchObject({
    status: "success",
    operations: [{ result: ["there"] }],
  });
});

test("DELETE cancels a running job and returns a finished job's status", async () => {
  await submit("INSTANCE_CREATE", PENDING_HOST_STEP);
  const canceled = await send("DELETE", "jobs/1");
  expect([canceled.statusCode, canceled.json<Job>().status]).toEqual([200, "canceling"]);
  await submit("GROUP_ADD");
  expect((await send("DELETE", "jobs/2")).json()).toMatchObject({ status: "success" });
});

test("GET and DELETE return 404 for an unknown job and 400 for a malformed id", async () => {
  for (const method of ["GET", "DELETE"] as const) {
    const response = await send(method, "jobs/9");
    expect([response.statusCode, response.json()]).toMatchObject([404, { error: { code: "not_found" } }]);
    expect((await send(method, "jobs/nine")).statusCode).toBe(400);
  }
});
