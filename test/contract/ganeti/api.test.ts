import { writeFileSync } from "node:fs";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { jobCommand } from "#shared/jobs/job-spec.ts";
import { basic } from "#test/support/fakes/fake-api.ts";

import { GanetiCluster, type Recording, type GanetiResponse } from "./ganeti-fixture.ts";

// Ganeti API behaviour that the recordings do not cover. See docs/reference/api/ganeti.md.

let cluster: GanetiCluster;
beforeEach(async () => {
  cluster = await GanetiCluster.start();
});
afterEach(async () => {
  await cluster[Symbol.asyncDispose]();
});

function send(
  method: Recording["method"],
  path: string,
  body?: unknown,
  user = "writer",
): Promise<GanetiResponse> {
  return cluster.request({ method, path, user, body });
}

/** Fetches the job whose id a write request returned. */
async function job(
  reply: GanetiResponse,
): Promise<{ status: string; opresult: unknown[]; oplog: unknown[][][]; id: number }> {
  expect(reply.status, reply.text).toBe(200);
  return (await send("GET", `/2/jobs/${String(reply.answer)}`)).answer as never;
}

const NEW_INSTANCE = {
  __version__: 1,
  mode: "create",
  name: "web",
  os: "dummy+one",
  disks: [],
  nics: [{}],
  pnode: "node3",
};

describe("authentication", () => {
  test("accepts cluster users in addition to the users file", async () => {
    await cluster.api.addViewer();
    const as = (authorization: string, path: string) =>
      cluster.api.app.inject({ url: path, headers: { authorization }, remoteAddress: "10.0.0.1" });
    const eve = `Basic ${Buffer.from("eve:look").toString("base64")}`;
    expect((await as(eve, "/2/query/node?fields=name")).statusCode).toBe(200);
    expect((await as(eve, "/2/jobs/1/wait")).statusCode).toBe(403);
  });

  test("other APIs reject users from the users file", async () => {
    expect((await send("GET", "/version")).status).toBe(200);
    expect((await send("GET", "/api/v1/zone")).status).toBe(401);
  });

  test("removal from the users file takes effect immediately", async () => {
    writeFileSync(cluster.usersFile, "somebody else");
    expect((await send("GET", "/version")).status).toBe(401);
  });

  test("repeated failed logins delay even the correct password", async () => {
    const { api } = cluster;
    const login = (user: string, password: string, remoteAddress = "10.0.0.1") =>
      api.app
        .inject({ url: "/version", headers: basic(user, password), remoteAddress })
        .then(({ statusCode }) => statusCode);
    /** Advances virtual time until the response arrives. */
    const advanceUntilSettled = async (response: Promise<number>): Promise<number> => {
      const over = new AbortController();
      void response.finally(() => over.abort());
      while (!over.signal.aborted) {
        await new Promise((resolve) => setImmediate(resolve));
        await api.clock.advance(100);
      }
      return response;
    };
    for (let i = 0; i < 32; i += 1)
      expect(await advanceUntilSettled(login("writer", `guess ${i}`))).toBe(401);
    let hasResponded = false;
    const right = login("writer", "pw").finally(() => {
      hasResponded = true;
    });
    // The login delay does not affect other clients.
    expect(await login("reader", "pw", "10.0.0.2")).toBe(200);
    expect(await login("reader", "pw", "10.0.0.2")).toBe(200);
    expect(hasResponded).toBe(false);
    expect(await advanceUntilSettled(right)).toBe(200);
  });
});

describe("nodes", () => {
  test("a dead node reports null sizes and keeps its role", async () => {
    cluster.api.membership.setLiveness("12D3KooWnode2", "dead");
    const { answer: response } = await send("GET", "/2/nodes/node2");
    expect(response).toMatchObject({ offline: false, role: "C", mtotal: null, dfree: null, csockets: null });
  });

  test("the node list returns 304 until membership changes", async () => {
    const url = "/2/nodes?bulk=1";
    const first = await send("GET", url);
    const again = (tag: unknown) =>
      cluster.api.app.inject({
        url,
        headers: {
          authorization: `Basic ${Buffer.from("writer:pw").toString("base64")}`,
          "if-none-match": String(tag),
        },
      });
    expect((await again(first.headers["etag"])).statusCode).toBe(304);
    cluster.api.membership.setLiveness("12D3KooWnode3", "dead");
    // A response that was slow to build stays cached for a while.
    const changed = await vi.waitUntil(
      () => again(first.headers["etag"]).then((response) => response.statusCode === 200 && response),
      20_000,
    );
    expect(changed.json()).toMatchObject([{ mtotal: 24137 }, {}, { name: "node3.gnt.test", mtotal: null }]);
  });

  test("an offline node must be alive to come back online", async () => {
    await send("PUT", "/2/nodes/node3/role", "offline");
    cluster.api.membership.setLiveness("12D3KooWnode3", "dead");
    const refused = await job(await send("PUT", "/2/nodes/node3/role", "regular"));
    expect(refused).toMatchObject({
      status: "error",
      opresult: [["OpPrereqError", [expect.any(String), "wrong_state"]]],
    });
    cluster.api.membership.setLiveness("12D3KooWnode3", "alive");
    const back = await job(await send("PUT", "/2/nodes/node3/role", "regular"));
    expect(back.opresult).toEqual([
      [
        ["master_candidate", "True"],
        ["offline", "False"],
      ],
    ]);
  });
});

describe("groups", () => {
  test("ungrouped hosts are in `default`, which can be modified like any group", async () => {
    const before = (await send("GET", "/2/groups/default")).answer as { uuid: string };
    const ipolicy = { "vcpu-ratio": 2 };
    await job(await send("PUT", "/2/groups/default/modify", { ipolicy, alloc_policy: "last_resort" }));
    await job(await send("PUT", "/2/groups/default/rename", { new_name: "hall" }));
    const after = (await send("GET", "/2/groups/hall")).answer;
    expect(after).toMatchObject({
      uuid: before.uuid,
      node_cnt: 3,
      alloc_policy: "last_resort",
      custom_ipolicy: ipolicy,
    });
    expect((await send("GET", "/2/groups/default")).status).toBe(404);
    const { opresult } = await job(await send("DELETE", "/2/groups/hall"));
    expect(JSON.stringify(opresult)).toContain("not empty");
  });

  test("rejects an unsatisfiable ipolicy, and `default` resets a value", async () => {
    const std = {
      "memory-size": 1,
      "disk-size": 1024,
      "disk-count": 1,
      "cpu-count": 1,
      "nic-count": 1,
      "spindle-use": 1,
    };
    const bad = await job(await send("PUT", "/2/modify", { ipolicy: { std } }));
    expect(bad.opresult).toEqual([
      ["OpPrereqError", [expect.stringContaining("std is within none"), "wrong_input"]],
    ]);
    await job(
      await send("PUT", "/2/modify", { ipolicy: { "spindle-ratio": 8 }, ndparams: { spindle_count: 4 } }),
    );
    expect((await send("GET", "/2/info")).answer).toMatchObject({ ipolicy: { "spindle-ratio": 8 } });
    expect((await send("GET", "/2/nodes/node1")).answer).toMatchObject({ ndparams: { spindle_count: 4 } });
    await job(await send("PUT", "/2/modify", { ipolicy: { "spindle-ratio": "default" } }));
    expect((await send("GET", "/2/info")).answer).toMatchObject({ ipolicy: { "spindle-ratio": 32 } });
    expect((await send("PUT", "/2/modify", { ipolicy: { colour: 1 } })).status).toBe(400);
  });
});

test("redistribute-config detects a corrupt registry copy", async () => {
  const { state } = cluster.api.registry;
  const [peer, member] = [...state.members].at(-1) ?? [];
  if (peer === undefined || member === undefined) throw new Error("there are members");
  state.members.set(peer, { ...member, rack_id: "flipped" });
  const { answer: response } = await cluster.job((await send("PUT", "/2/redistribute-config")).answer);
  expect(response).toMatchObject({ status: "error" });
  expect(JSON.stringify(response)).toContain(`members/${peer} is corrupt`);
});

describe("jobs", () => {
  const wait = (id: number, body: unknown) => send("GET", `/2/jobs/${id}/wait`, body);

  test.each<[Recording["method"], string, unknown?]>([
    ["PUT", "/2/tags?tag=x"],
    ["PUT", "/2/nodes/node2/role?force=1", "master"],
    ["PUT", "/2/nodes/node2/role", "drained"],
    ["DELETE", "/2/nodes/node2"],
    ["POST", "/2/nodes/node3/evacuate", { mode: "all" }],
    ["POST", "/2/instances", { ...NEW_INSTANCE, name: "mail" }],
    ["PUT", "/2/instances/web/shutdown"],
    ["DELETE", "/2/instances/web"],
  ])("a dry run changes nothing and is marked in the job log: %s %s", async (method, path, body) => {
    const { state } = cluster.api.registry;
    await cluster.job((await send("POST", "/2/instances", NEW_INSTANCE)).answer);
    const snapshot = () => {
      const { cluster: own, members, instances, groups } = state;
      return structuredClone([own, members, instances, groups]);
    };
    const before = snapshot();
    const { status, oplog } = await job(
      await send(method, `${path}${path.includes("?") ? "&" : "?"}dry-run=1`, body),
    );
    expect([status, JSON.stringify(oplog)]).toEqual(["success", expect.stringContaining("dry-run")]);
    expect(snapshot()).toEqual(before);
  });

  test("the job log reports step durations, each line once", async () => {
    const { registry } = cluster.api;
    const ops = [
      { name: "OP_TEST_DELAY", params: {}, steps: [{ do: "pause", ms: 9000 } as const], log: ["a"] },
    ];
    const { result } = await registry.submit(jobCommand({ ops }, { name: "writer" }), { by: "writer" });
    const id = Number(result.ok && result.value.id);
    const wait = async (serial: number): Promise<unknown[][]> => {
      const body = { fields: ["id"], previous_job_info: [id], previous_log_serial: serial };
      const { answer: response } = await send("GET", `/2/jobs/${id}/wait`, body);
      return (response as { log_entries: unknown[][] }).log_entries;
    };
    expect((await wait(0)).map(([serial, , , text]) => [serial, text])).toEqual([[1, "a"]]);
    await registry.submit({ type: "job.expire", id, turn: 1 }, { by: "agent" });
    const line = [2, expect.any(Array), "message", expect.stringMatching(/^pause, as planned: 0\.\d\d s$/)];
    expect(await wait(1)).toEqual([line]);
    expect(await wait(2)).toEqual([]);
    const { oplog } = await job({ status: 200, text: "", answer: id, headers: {} });
    expect(oplog).toEqual([[[1, expect.any(Array), "message", "a"], line]]);
  });

  test("wait returns immediately for a finished job, and null for a running one until it is canceled", async () => {
    const { registry, clock } = cluster.api;
    const ended = await job(await send("PUT", "/2/tags?tag=x"));
    expect((await wait(ended.id, { fields: ["status"], previous_job_info: ["success"] })).answer).toEqual({
      job_info: ["success"],
      log_entries: [],
    });
    const step = {
      do: "until",
      conditions: [{ topic: "groups", id: "g", is: { field: "name", in: ["g"] } }],
      timeout_ms: 60_000,
    };
    const ops = [{ name: "OP_TEST", params: {}, steps: [step as never] }];
    const { result } = await registry.submit(
      { type: "job.submit", by: "writer", uid: null, ops },
      { by: "agent" },
    );
    if (!result.ok) throw new Error("refused");
    const { id } = result.value;
    const seen = { fields: ["status"], previous_job_info: ["running"] };
    const startTimer = vi.spyOn(clock, "every");
    const silent = wait(id, seen);
    // The request starts a deadline timer when it blocks.
    await vi.waitFor(() => expect(startTimer).toHaveBeenCalled(), { timeout: 30_000 });
    await clock.advance(11_000);
    expect((await silent).answer).toBeNull();
    const pendingUpdate = wait(id, seen);
    expect((await send("DELETE", `/2/jobs/${id}`)).answer).toEqual([true, "Job successfully cancelled"]);
    expect((await pendingUpdate).answer).toMatchObject({ job_info: ["canceled"] });
    expect((await send("DELETE", `/2/jobs/${id}`)).answer).toEqual([false, `Job ${id} not found in queue`]);
    expect((await wait(999, seen)).status).toBe(404);
  });

  test.each([
    [{}, "Required parameter 'fields' is missing"],
    [{ fields: "status" }, "The 'fields' parameter should be a list"],
    [{ fields: [], previous_log_serial: "x" }, "The 'previous_log_serial' parameter should be a number"],
  ])("rejects the wait body %j", async (body, message) => {
    const { status, answer: response } = await wait(1, body);
    expect([status, response]).toEqual([
      400,
      expect.objectContaining({ message: message.replaceAll("'", "&#x27;") }),
    ]);
  });
});
