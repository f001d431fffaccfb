import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { AppError } from "#shared/errors/app-error.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

import { MINIMAL_REQUEST } from "./bootstrap-examples.ts";

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function post(path: string, payload: object | string, headers: Record<string, string> = {}) {
  return api.app.inject({ method: "POST", url: path, payload, headers });
}

function get(url: string, headers: Record<string, string> = {}) {
  return api.app.inject({ method: "GET", url, headers });
}

describe("unsupported routes and generic errors", () => {
  test.each(["/v1/shards", "/v1/proxies/1", "/v1/redis_acls", "/v1/bootstrap/validate", "/v1"])(
    "%s: 503 before a cluster, then 401, then 404",
    async (path) => {
      const before = await get(path);
      expect([before.statusCode, before.json().error_code]).toEqual([503, "not_in_cluster"]);
      expect(before.headers["retry-after"]).toBe("1");
      await api.createCluster();
      expect((await get(path)).statusCode).toBe(401);
      const member = await get(path, ADMIN);
      expect([member.statusCode, member.json()]).toEqual([
        404,
        { error_code: "not_found", description: `${path} does not exist` },
      ]);
    },
  );

  test.each([
    ["GET", "/v1/crdbs"],
    ["POST", "/v1/crdbs"],
    ["GET", "/v1/crdbs/1"],
    ["POST", "/v1/bdbs/1/actions/recover"],
    ["PUT", "/v1/bdbs/1/actions/export_reset_status"],
    ["POST", "/v1/bdbs/1/command"],
  ] as const)("%s %s returns 501 with an alternative to authenticated users", async (method, url) => {
    const send = (headers = {}) => api.app.inject({ method, url, headers });
    expect((await send()).statusCode).toBe(503);
    await api.createCluster();
    expect((await send()).statusCode).toBe(401);
    const response = await send(ADMIN);
    expect([response.statusCode, response.json()]).toEqual([
      501,
      { error_code: "not_supported", description: expect.stringMatching(/[:;] ./) },
    ]);
  });

  test("an unsupported method returns 405 with Allow", async () => {
    const put = await api.app.inject({ method: "PUT", url: "/v1/bootstrap" });
    expect([put.statusCode, put.headers["allow"], put.json().error_code]).toEqual([
      405,
      "GET, HEAD",
      "method_not_allowed",
    ]);
    const wrongMethod = await get("/v1/bootstrap/create_cluster");
    expect([wrongMethod.statusCode, wrongMethod.headers["allow"]]).toEqual([405, "POST"]);
  });

  test("non-validation errors have a code and a description", async () => {
    const kinds: AppError[] = [
      new AppError("quorum_lost", { leader: null, missing: ["host-2"] }),
      new AppError("outcome_unknown", { key: "k" }),
      new AppError("overloaded", { what: "the queue" }),
    ];
    for (const error of kinds) {
      api.bootstrap.start = () => Promise.reject(error);
      const response = await post("/v1/bootstrap/create_cluster", MINIMAL_REQUEST);
      expect(response.json()).toEqual({ error_code: error.kind, description: error.message });
      expect(response.headers["retry-after"]).toBe(response.statusCode === 503 ? "1" : undefined);
    }
  });
});
