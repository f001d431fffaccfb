import { gzipSync } from "node:zlib";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ADMIN, basic, FakeApi, seedFacts } from "#test/support/fakes/fake-api.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";

// Requests as templates, scripts and older clients send them.

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function send(
  method: "GET" | "POST" | "PUT",
  url: string,
  payload?: object | string,
  headers: object = ADMIN,
) {
  const body = payload === undefined ? {} : { payload };
  return api.app.inject({ method, url, headers: { ...headers }, ...body });
}

const CREATE = { cluster: { name: "my.cluster" }, credentials: { username: "me", password: "a secret" } };

describe("before there is a cluster", () => {
  test("treats null and empty strings as unset in every field", async () => {
    const nothing = {
      ...CREATE,
      cluster: { name: "my.cluster", nodes: null, wait_command: "" },
      node: {
        identity: { rack_id: null, external_addr: "", uid: null, accept_servers: null, addr: "" },
        paths: { bigstore_path: null },
        limits: null,
      },
      license: null,
      policy: null,
      dns_suffixes: null,
      max_retries: null,
      retry_time: "",
    };
    const response = await send("POST", "/v1/bootstrap/create_cluster", nothing);
    expect([response.statusCode, response.body]).toEqual([200, ""]);
    const [plain, templated] = [new FakeApi(), api];
    await plain.app.inject({ method: "POST", url: "/v1/bootstrap/create_cluster", payload: CREATE });
    expect(templated.bootstrap.started).toEqual(plain.bootstrap.started);
    await plain[Symbol.asyncDispose]();
  });

  test("still rejects an invalid value", async () => {
    const response = await send("POST", "/v1/bootstrap/create_cluster", { ...CREATE, max_retries: "many" });
    expect(response.json()).toMatchObject({
      error_code: "config_error",
      error_details: { field: "max_retries" },
    });
  });

  test("an unknown action returns 404 and lists the valid ones", async () => {
    for (const path of ["create_clustr", "validate/join", "validate"]) {
      const response = await send("POST", `/v1/bootstrap/${path}`, CREATE);
      expect([response.statusCode, response.json<{ description: string }>().description]).toEqual([
        404,
        `the bootstrap action ${path.split("/").at(-1)} does not exist; valid actions: create_cluster, join_cluster, recover_cluster`,
      ]);
    }
  });

  test("ignores duplicate slashes", async () => {
    expect((await send("GET", "//v1/bootstrap")).statusCode).toBe(200);
    expect((await send("GET", "/v1//bootstrap?x=//y")).statusCode).toBe(200);
  });

  test("accepts a gzip body and rejects undecodable or oversized ones", async () => {
    const packed = gzipSync(JSON.stringify(CREATE));
    const post = (payload: Buffer, encoding: string) =>
      api.app.inject({
        method: "POST",
        url: "/v1/bootstrap/create_cluster",
        payload,
        headers: { "content-encoding": encoding },
      });
    expect((await post(packed, "gzip")).statusCode).toBe(200);
    for (const [payload, encoding] of [
      [packed, "zstd"],
      [Buffer.from("{}"), "gzip"],
    ] as const) {
      expect((await post(payload, encoding)).json()).toMatchObject({
        error_details: { field: "Content-Encoding" },
      });
    }
    expect((await post(gzipSync(Buffer.alloc(4_000_000, " ")), "gzip")).statusCode).toBe(413);
  });

  test("reports the position of a JSON error without quoting the body", async () => {
    const response = await send("POST", "/v1/bootstrap/create_cluster", '{"password": "hidden",\n "a": }');
    expect(response.json<{ description: string }>().description).toBe(
      "body: must be valid JSON; the first error is at line 2, column 7",
    );
  });

  test("rejects a number that would lose precision", async () => {
    const response = await send("POST", "/v1/bootstrap/create_cluster", '{"more": 12345678901234567891}');
    expect(response.json<{ description: string }>().description).toContain("12345678901234567891");
  });
});

describe("in a cluster", () => {
  beforeEach(() => api.createCluster());

  test("accepts Latin-1 credentials and normalizes Unicode user names", async () => {
    const verifier = api.passwords.verifier("Grüße");
    await api.registry.submit(
      { type: "user.create", name: "René", role: "viewer", verifier },
      { by: "admin" },
    );
    const latin1 = { authorization: `Basic ${Buffer.from("René:Grüße", "latin1").toString("base64")}` };
    expect((await send("GET", "/v1/nodes", undefined, latin1)).statusCode).toBe(200);
    expect((await send("GET", "/v1/nodes", undefined, basic("rene\u0301", "Grüße"))).statusCode).toBe(200);
    expect((await send("GET", "/v1/nodes", undefined, basic("rene", "Grüße"))).statusCode).toBe(401);
  });

  test("finds a user by name or uid", async () => {
    await api.addViewer();
    expect((await send("GET", "/v1/users/eve")).json()).toMatchObject({ uid: 2, email: "eve" });
    expect((await send("GET", "/v1/users/2")).json()).toMatchObject({ uid: 2, email: "eve" });
    expect((await send("GET", "/v1/users/eva")).statusCode).toBe(404);
  });

  test("a truncated certificate does not replace a valid one", async () => {
    const { certificate } = await issueTestCertificate({ name: "root", ca: true });
    expect((await send("PUT", "/v1/cluster", { mtls_trusted_ca: certificate })).statusCode).toBe(200);
    const lines = certificate.trim().split("\n");
    const cut = [...lines.slice(0, 4), ...lines.slice(-1)].join("\n");
    const response = await send("PUT", "/v1/cluster", { mtls_trusted_ca: cut });
    expect(response.json()).toMatchObject({ error_code: "invalid_certificate" });
    expect(api.registry.state.cluster?.trustedCa).toBe(certificate);
  });

  test("a wrong address set while a node was down can be corrected", async () => {
    const peer = await api.addMember();
    await api.registry.submit({ type: "member.configure", peer, addr: "10.9.9.9" }, { by: "admin" });
    api.membership.receive({ peer, name: "host-2", facts: seedFacts(), apiUrls: [], meshAddrs: [] });
    const put = async (addr: string) => (await send("PUT", "/v1/nodes/2", { addr })).statusCode;
    expect([await put("10.8.8.8"), await put("172.16.50.122"), await put("10.0.3.1")]).toEqual([
      406, 200, 406,
    ]);
  });
});
