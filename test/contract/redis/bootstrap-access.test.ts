import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ADMIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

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

describe("bootstrap access control", () => {
  function createClusterFrom(remoteAddress: string, allow: FakeApi) {
    return allow.app.inject({
      method: "POST",
      url: "/v1/bootstrap/create_cluster",
      payload: MINIMAL_REQUEST,
      remoteAddress,
    });
  }

  test.each([
    ["127.0.0.1", 200],
    ["127.8.9.1", 200],
    ["::1", 200],
    ["::ffff:127.0.0.1", 200],
    ["10.0.0.1", 403],
    ["::ffff:10.0.0.1", 403],
    // An address that merely contains `::1` is not a loopback address.
    ["2001:db8::1", 403],
    ["fe80::1%eth0", 403],
  ])("from %s: %i", async (address, status) => {
    expect((await createClusterFrom(address, api)).statusCode).toBe(status);
  });

  test("the error for a remote client names bootstrap.allow_from", async () => {
    const response = await createClusterFrom("10.0.0.1", api);
    expect(response.json().error_code).toBe("forbidden");
    expect(response.json().description).toContain("bootstrap.allow_from");
  });

  test.each([
    ["10.1.2.3", 200],
    ["::ffff:10.1.2.3", 200],
    ["11.1.2.3", 403],
    ["192.168.7.7", 200],
    ["192.168.7.8", 403],
    ["2001:db8:1::5", 200],
    ["2001:db8:2::5", 403],
    ["172.16.3.3", 200],
  ])("with bootstrap.allow_from, %s gets %i", async (address, status) => {
    const allowing = new FakeApi({
      bootstrapAllowFrom: [
        { address: "10.0.0.0", prefixLength: 8 },
        { address: "192.168.7.7", prefixLength: 32 },
        { address: "2001:db8:1::", prefixLength: 48 },
        { address: "::ffff:172.16.0.0", prefixLength: 108 },
      ],
    });
    await using _ = allowing;
    expect((await createClusterFrom(address, allowing)).statusCode).toBe(status);
  });

  test("bootstrap.callers=socket rejects even loopback POSTs but allows GET", async () => {
    await using closed = new FakeApi({ bootstrapSocketOnly: true });
    for (const path of ["create_cluster", "join_cluster", "validate/create_cluster"]) {
      const url = `/v1/bootstrap/${path}`;
      const response = await closed.app.inject({ method: "POST", url, payload: MINIMAL_REQUEST });
      expect([response.statusCode, response.json().error_code]).toEqual([403, "forbidden"]);
      expect(response.json().description).toContain("unix socket");
    }
    expect(closed.bootstrap.started).toEqual([]);
    expect((await closed.app.inject({ method: "GET", url: "/v1/bootstrap" })).statusCode).toBe(200);
  });

  test("any client can read the status before a cluster exists", async () => {
    const response = await api.app.inject({ method: "GET", url: "/v1/bootstrap", remoteAddress: "10.0.0.1" });
    expect(response.statusCode).toBe(200);
  });

  test.each([
    "/v1/bootstrap/recover_cluster",
    "/v1/boostrap/recover_cluster",
    "/bootstrap/recover_cluster",
    "/v1/bootstrap/validate/recover_cluster",
  ])("on a member, %s requires an administrator", async (path) => {
    await api.createCluster();
    await api.addViewer();
    const refused = await post(path, {}, VIEWER);
    expect([refused.statusCode, refused.json().error_code]).toEqual([403, "forbidden"]);
    expect(api.bootstrap.started).toEqual([]);
    expect((await post(path, {}, ADMIN)).statusCode).not.toBe(403);
  });

  test.each<[string, Record<string, string>]>([
    ["over HTTPS", { "sec-fetch-site": "cross-site" }],
    ["over plain HTTP", { origin: "http://evil.example", host: "10.0.0.1:8080" }],
    ["via DNS rebinding", { origin: "http://evil.example", host: "evil.example" }],
  ])("rejects a cross-site request from a local browser: %s", async (_how, page) => {
    const headers = { ...page, "content-type": "text/plain" };
    const response = await post("/v1/bootstrap/create_cluster", JSON.stringify(MINIMAL_REQUEST), headers);
    expect([response.statusCode, response.json().error_code]).toEqual([403, "forbidden"]);
    expect(api.bootstrap.started).toEqual([]);
  });

  test.each([
    ["127.0.0.1", "evil.example", 403],
    ["127.0.0.1", "host-1.example:9443", 200],
    ["127.0.0.1", "host-1.prod.example", 200],
    ["127.0.0.1", "10.0.0.1:9443", 200],
    // Remote scripts may use any host name that their own DNS resolves to this host.
    ["10.1.2.3", "database.example", 200],
  ])("a request from %s with Host %s gets %i", async (remoteAddress, host, status) => {
    await using called = new FakeApi({ bootstrapAllowFrom: [{ address: "10.1.0.0", prefixLength: 16 }] });
    const response = await called.app.inject({
      method: "POST",
      url: "/v1/bootstrap/create_cluster",
      payload: MINIMAL_REQUEST,
      headers: { host },
      remoteAddress,
    });
    expect(response.statusCode).toBe(status);
  });
});
