import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { AppError } from "#shared/errors/app-error.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { PROFILE, SenlinFixture } from "#test/contract/senlin/senlin-fixture.ts";
import { SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";

let api: SenlinFixture;

beforeEach(async () => {
  api = await SenlinFixture.started();
});
afterEach(() => api[Symbol.asyncDispose]());

function send(request: string, body?: object) {
  const [method, path] = request.split(" ") as [Parameters<SenlinFixture["request"]>[0], string];
  const version = path.startsWith("/v3") ? "volume 3.7" : "clustering 1.14";
  return api.request(method, path, body, { version: path.includes("users") ? null : version });
}

/** Commits writes that this agent gets only at its next read barrier. Returns the spy on those. */
async function commitElsewhere() {
  const { registry } = api;
  const copy = () => decodeState(encodeState(registry.state));
  const behind = copy();
  const commands: readonly Command[] = [
    { type: "group.create", uuid: crypto.randomUUID(), name: "edge" },
    { type: "user.create", name: "eve", role: "viewer", verifier: api.passwords.verifier("look") },
    {
      type: "instance.create",
      ...makeInstanceSpec(1, { name: "web" }),
      nics: [],
      host: SELF_PEER,
      memory_room: 8192,
    },
    { type: "servicecluster.report", clusters: [{ name: "a", binary: "cinder-volume", hosts: [1] }] },
  ];
  for (const command of commands)
    expect((await registry.submit(command, { by: "admin" })).result, command.type).toMatchObject({
      ok: true,
    });
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "small", spec: PROFILE } });
  const ahead = copy();
  registry.replace(behind);
  return vi.spyOn(registry, "readBarrier").mockImplementationOnce(async () => {
    registry.replace(ahead);
    return ahead.index;
  });
}

test.each<readonly [string, object]>([
  ["PATCH /muster/v1/groups/edge", { tags: ["x"] }],
  ["PUT /v1/users/2", { name: "Renamed" }],
  ["POST /muster/v1/tags/add", { instance: "web", tags: ["x"] }],
  ["PUT /2/groups/edge/rename", { new_name: "core" }],
  ["DELETE /2/groups/edge", {}],
  ["PUT /v3/clusters/disable", { name: "a" }],
  ["PATCH /v1/profiles/small", { profile: { name: "tiny" } }],
  // A missing name in the body has the status 400.
  ["POST /v1/clusters", { cluster: { name: "farm", profile_id: "small", desired_capacity: 0 } }],
])("%s finds what another agent has just created", async (request, body) => {
  const barrier = await commitElsewhere();
  const response = await send(request, body);
  expect(response.statusCode, response.body).toBeLessThan(300);
  expect(barrier).toHaveBeenCalled();
  expect([...api.registry.state.jobs.values()].filter(({ status }) => status === "error")).toEqual([]);
});

test.each([
  ["web", false],
  ["missing", true],
])("Ganeti's one job for the instance %s reports a missing name: %s", async (name, isMissing) => {
  await commitElsewhere();
  await send(`PUT /2/instances/${name}/shutdown`);
  const jobs = [...api.registry.state.jobs.values()].map((job) => JSON.stringify(job));
  expect(jobs.map((job) => job.includes("instance_not_found"))).toEqual([isMissing]);
});

test("a name that the leader lacks too is refused after one barrier", async () => {
  const barrier = await commitElsewhere();
  expect((await send("PATCH /muster/v1/groups/missing", { tags: [] })).statusCode).toBe(404);
  expect(barrier).toHaveBeenCalledOnce();
});

test("an agent that cannot catch up does not claim that a name is missing", async () => {
  const lost = new AppError("quorum_lost", { leader: null, missing: [] });
  vi.spyOn(api.registry, "readBarrier").mockRejectedValue(lost);
  expect((await send("PATCH /muster/v1/groups/edge", { tags: [] })).statusCode).toBe(503);
});

test("a write that is submitted waits for no barrier, and is never submitted again", async () => {
  const barrier = vi.spyOn(api.registry, "readBarrier");
  const create = async () => (await send("POST /api/v1/zone", { name: "a" })).statusCode < 300;
  expect([await create(), await create()]).toEqual([true, false]);
  expect((await send("POST /2/groups", { group_name: "core" })).statusCode).toBe(200);
  expect([api.writes.length, barrier.mock.calls.length]).toEqual([3, 0]);
});
