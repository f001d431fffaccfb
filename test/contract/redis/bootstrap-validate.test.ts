import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { BootstrapFailure } from "#shared/cluster/bootstrap/state-machine.ts";
import type { CopyInfo } from "#shared/cluster/bootstrap/recovery-planning.ts";
import { ADMIN, FakeApi, SEED_TIME } from "#test/support/fakes/fake-api.ts";

import { CREATE_REQUEST, JOIN_REQUEST, MINIMAL_REQUEST } from "./bootstrap-examples.ts";

// A bootstrap dry run returns 200 or 406, or 409 where the real action would. It never starts anything.

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(async () => {
  expect(api.bootstrap.started).toEqual([]);
  await api[Symbol.asyncDispose]();
});

function validate(action: string, payload: object | string, headers: Record<string, string> = {}) {
  return api.app.inject({ method: "POST", url: `/v1/bootstrap/validate/${action}`, payload, headers });
}

describe("POST /v1/bootstrap/validate/{action}", () => {
  test.each(["/v1/bootstrap", "/v1/boostrap", "/bootstrap"])(
    "%s returns an empty 200 for a valid request",
    async (path) => {
      for (const [action, payload] of [
        ["create_cluster", CREATE_REQUEST],
        ["join_cluster", JOIN_REQUEST],
      ] as const) {
        const url = `${path}/validate/${action}`;
        const response = await api.app.inject({ method: "POST", url, payload });
        expect([response.statusCode, response.body]).toEqual([200, ""]);
      }
      expect(api.bootstrap.state).toEqual({ name: "idle" });
    },
  );

  /** One failure per bootstrap error code, with the `error_details` that the reference specifies. */
  const FAILURES: readonly BootstrapFailure[] = [
    {
      code: "connect_error",
      details: { message: "m", tried: [{ address: "1.1.1.1:9443", cause: "refused" }] },
    },
    { code: "access_denied", details: { message: "m" } },
    { code: "invalid_license", details: { message: "m", violation: "bad_format" } },
    {
      code: "repair_required",
      details: { message: "m", failed_nodes: [{ uid: 2, rack_id: "r" }], replace_candidate: 2 },
    },
    { code: "insufficient_node_memory", details: { message: "m", required_memory: 4096 } },
    { code: "insufficient_node_flash", details: { message: "m", required_flash: 4096 } },
    { code: "time_not_sync", details: { message: "m", offset_ms: 9000, limit_ms: 5000 } },
    { code: "rack_id_required", details: { message: "m", current_rack_ids: ["a"] } },
    { code: "socket_directory_mismatch", details: { message: "m", expected: "/a", actual: "/b" } },
    { code: "node_config_mismatch", details: { message: "m", setting: "s", expected: "1", actual: "2" } },
    { code: "path_error", details: { message: "m", path: "/p", cause: "ENOENT" } },
    { code: "config_error", details: { message: "m", field: "node.identity.uid", rule: "r" } },
    { code: "internal_error", details: { message: "m", incident: "i-1" } },
  ];
  test.each(FAILURES)("$code has the same details as GET after the real action", async (failure) => {
    api.bootstrap.validation = { ok: false, failure };
    const response = await validate("join_cluster", JOIN_REQUEST);
    const { code: error_code, details: error_details } = failure;
    expect([response.statusCode, response.json()]).toEqual([
      406,
      {
        error_code,
        description: "m",
        error_details,
        bootstrap_status: { state: "error", error_code, error_details },
      },
    ]);
    const at = { attempt: 1, startedAt: SEED_TIME, endedAt: SEED_TIME };
    api.bootstrap.state = { name: "error", action: "join_cluster", ...at, failure };
    const { json } = await api.app.inject({ method: "GET", url: "/v1/bootstrap" });
    expect(json().bootstrap_status).toMatchObject(response.json().bootstrap_status);
  });

  test.each([
    ["invalid JSON", "{nope", "body"],
    ["a wrong type", { ...MINIMAL_REQUEST, max_retries: "3" }, "max_retries"],
    ["an invalid cluster name", { ...MINIMAL_REQUEST, cluster: { name: "no name!" } }, "cluster.name"],
    ["another action", { ...MINIMAL_REQUEST, action: "join_cluster" }, "action"],
  ])("%s: returns 406 config_error", async (_what, body, field) => {
    const response = await validate("create_cluster", body);
    expect([response.statusCode, response.json()]).toMatchObject([
      406,
      {
        error_code: "config_error",
        error_details: { field },
        bootstrap_status: { state: "error", error_code: "config_error", error_details: { field } },
      },
    ]);
  });

  test("a recovery dry run returns the plan and the expected losses", async () => {
    const copy: CopyInfo = {
      source: "agent",
      where: "10.0.0.2:9443",
      peer: "12D3KooWOther",
      clusterId: "c-1",
      clusterName: "my.cluster",
      incarnation: 1,
      term: 7,
      index: 420,
      at: SEED_TIME,
      ageMs: 1234.5,
    };
    const file: CopyInfo = {
      ...copy,
      source: "file",
      where: "/backup.json",
      peer: null,
      index: 400,
      ageMs: null,
    };
    api.bootstrap.validation = {
      ok: true,
      recovery: {
        candidates: [copy, file],
        chosen: copy,
        incarnation: 2,
        uid: 3,
        rejoin: [{ uid: 1, name: "host-1" }],
        unreachable: [{ address: "10.0.0.9:9443", cause: "timed out" }],
        losses: ["what only 10.0.0.9 had is lost"],
      },
    };
    const response = await validate("recover_cluster", { recovery_filename: "/backup.json" });
    const commonFields = {
      cluster_id: "c-1",
      cluster_name: "my.cluster",
      incarnation: 1,
      term: 7,
      time: "2014-08-29T11:19:49Z",
    };
    const best = { ...commonFields, source: "agent", where: "10.0.0.2:9443", index: 420, age_ms: 1235 };
    const other = { ...commonFields, source: "file", where: "/backup.json", index: 400, age_ms: null };
    expect([response.statusCode, response.json()]).toEqual([
      200,
      {
        candidates: [best, other],
        chosen: best,
        incarnation: 2,
        uid: 3,
        rejoin: [{ uid: 1, name: "host-1" }],
        unreachable: [{ address: "10.0.0.9:9443", cause: "timed out" }],
        losses: ["what only 10.0.0.9 had is lost"],
      },
    ]);
  });

  test("returns 409 where the real action would", async () => {
    api.bootstrap.state = { name: "initiated", action: "join_cluster", attempt: 1, startedAt: SEED_TIME };
    const busy = await validate("join_cluster", JOIN_REQUEST);
    expect([busy.statusCode, busy.json().error_code]).toEqual([409, "bootstrap_in_progress"]);
    await api.createCluster();
    expect((await validate("join_cluster", JOIN_REQUEST)).statusCode).toBe(401);
    for (const action of ["create_cluster", "join_cluster", "recover_cluster"]) {
      const response = await validate(action, MINIMAL_REQUEST, ADMIN);
      expect([response.statusCode, response.json().error_code]).toEqual([409, "already_in_cluster"]);
    }
  });

  test("a member without a leader can validate a recovery", async () => {
    await api.createCluster();
    api.bootstrap.lost = 1;
    expect((await validate("recover_cluster", {}, ADMIN)).statusCode).toBe(200);
  });

  test("rejects clients that may not start a bootstrap", async () => {
    const url = "/v1/bootstrap/validate/create_cluster";
    const remote = { method: "POST", url, payload: MINIMAL_REQUEST, remoteAddress: "10.0.0.1" } as const;
    expect((await api.app.inject(remote)).statusCode).toBe(403);
  });

  test("an internal error does not expose its message", async () => {
    api.bootstrap.validate = () => Promise.reject(new Error("the disk said: redis"));
    const response = await validate("create_cluster", MINIMAL_REQUEST);
    expect([response.statusCode, response.json().error_code]).toEqual([500, "internal_error"]);
    expect(response.body).not.toContain("disk said");
  });
});
