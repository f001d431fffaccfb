import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ADMIN, basic, FakeApi, SEED_TIME } from "#test/support/fakes/fake-api.ts";

import { CREATE_REQUEST, JOIN_REQUEST, MINIMAL_REQUEST } from "./bootstrap-examples.ts";

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

const COMPLETED = {
  name: "completed",
  action: "create_cluster",
  attempt: 1,
  startedAt: SEED_TIME,
  endedAt: SEED_TIME,
} as const;

function post(path: string, payload: object | string, headers: Record<string, string> = {}) {
  return api.app.inject({ method: "POST", url: path, payload, headers });
}

function get(url: string, headers: Record<string, string> = {}) {
  return api.app.inject({ method: "GET", url, headers });
}

describe("POST /v1/bootstrap/{action}", () => {
  test.each(["/v1/bootstrap", "/v1/boostrap", "/bootstrap"])(
    "%s/create_cluster accepts the reference's example and returns an empty 200",
    async (path) => {
      const response = await post(`${path}/create_cluster`, CREATE_REQUEST);
      expect([response.statusCode, response.body, response.headers["content-length"]]).toEqual([
        200,
        "",
        "0",
      ]);
      expect(api.bootstrap.started).toEqual([
        {
          action: "create_cluster",
          request: {
            clusterName: "my.cluster",
            license: CREATE_REQUEST.license,
            nodes: [],
            apiPort: 9443,
            credentials: { username: "my_username", password: "my_password" },
            identity: {
              addr: "1.2.3.4",
              externalAddrs: ["2001:0db8:85a3:0000:0000:8a2e:0370:7334", "3.4.5.6"],
            },
            limits: {},
            paths: {
              persistent: "/path/to/persistent/storage",
              ephemeral: "/path/to/ephemeral/storage",
              bigstore: "/path/to/bigredis/storage",
            },
            bigstore: { driver: "rocksdb" },
            rackAware: false,
            policy: {},
            dnsSuffixes: [],
            maxRetries: 0,
            retryTimeS: 15,
          },
        },
      ]);
      expect((await get("/v1/bootstrap")).json().bootstrap_status.state).toBe("initiated");
    },
  );

  test("accepts the reference's join example", async () => {
    expect((await post("/v1/bootstrap/join_cluster", JOIN_REQUEST)).statusCode).toBe(200);
    const [started] = api.bootstrap.started;
    expect(started?.action).toBe("join_cluster");
    expect(started?.request).toMatchObject({
      nodes: ["1.1.1.1", "2.2.2.2"],
      credentials: { username: "my_username" },
      bigstore: { driver: "speedb" },
    });
    expect(started?.request).not.toHaveProperty("clusterName");
  });

  test("accepts cluster.nodes as a string, and a custom port", async () => {
    await post("/v1/bootstrap/join_cluster", {
      ...JOIN_REQUEST,
      cluster: { nodes: "1.1.1.1" },
      cnm_https_port: 19_443,
      max_retries: 3,
      retry_time: 7,
    });
    expect(api.bootstrap.started[0]?.request).toMatchObject({
      nodes: ["1.1.1.1"],
      apiPort: 19_443,
      maxRetries: 3,
      retryTimeS: 7,
    });
  });

  test("ignores extra client fields and treats empty strings as unset", async () => {
    const response = await post("/v1/bootstrap/create_cluster", {
      ...MINIMAL_REQUEST,
      cluster: { name: "docker-cluster", clobber: true, rack_aware: "yes" },
      node: { identity: { rack_id: "", name: "" }, bigstore_driver: "" },
      flash_enabled: false,
      license: "",
      dns_suffixes: [{ name: "x" }],
      policy: { rack_aware: false, default_shards_placement: "sparse" },
    });
    expect(response.statusCode).toBe(200);
    expect(api.bootstrap.started[0]?.request).toMatchObject({
      identity: { externalAddrs: [] },
      bigstore: {},
      rackAware: false,
      policy: { default_shards_placement: "sparse" },
    });
    expect(api.bootstrap.started[0]?.request).not.toHaveProperty("license");
  });

  test.each(["", "text/plain", "application/x-www-form-urlencoded", "no/such;;thing=", "///"])(
    "parses the body as JSON with Content-Type %j",
    async (type) => {
      const headers: Record<string, string> = type === "" ? {} : { "content-type": type };
      const response = await post("/v1/bootstrap/create_cluster", JSON.stringify(MINIMAL_REQUEST), headers);
      expect([response.statusCode, response.body]).toEqual([200, ""]);
    },
  );

  test("returns 409 during and after a bootstrap", async () => {
    await post("/v1/bootstrap/create_cluster", MINIMAL_REQUEST);
    const second = await post("/v1/bootstrap/join_cluster", JOIN_REQUEST);
    expect(second.statusCode).toBe(409);
    expect(second.json()).toEqual({
      error_code: "bootstrap_in_progress",
      description: "a bootstrap is already in progress",
    });
    await api.createCluster();
    expect((await post("/v1/bootstrap/create_cluster", MINIMAL_REQUEST)).statusCode).toBe(401);
    const after = await post("/v1/bootstrap/create_cluster", MINIMAL_REQUEST, ADMIN);
    expect([after.statusCode, after.json().error_code]).toEqual([409, "already_in_cluster"]);
  });

  test("can be retried after an error", async () => {
    const failure = { code: "connect_error", details: { message: "m" } } as const;
    const at = { attempt: 1, startedAt: SEED_TIME, endedAt: SEED_TIME } as const;
    api.bootstrap.state = { name: "error", action: "join_cluster", ...at, failure };
    expect((await post("/v1/bootstrap/join_cluster", JOIN_REQUEST)).statusCode).toBe(200);
  });

  const credentials = MINIMAL_REQUEST.credentials;
  const BAD: readonly (readonly [what: string, field: string, body: object | string])[] = [
    ["invalid JSON", "body", "{nope"],
    ["no body", "body", ""],
    ["an array", "body", []],
    ["no credentials", "credentials.username", { cluster: { name: "c" } }],
    ["no password", "credentials.password", { ...MINIMAL_REQUEST, credentials: { username: "admin" } }],
    [
      "a password that is a number",
      "credentials.password",
      { ...MINIMAL_REQUEST, credentials: { username: "a", password: 1 } },
    ],
    ["a name that is a number", "cluster.name", { credentials, cluster: { name: 5 } }],
    ["an invalid DNS name", "cluster.name", { credentials, cluster: { name: "my_cluster!" } }],
    ["a name that is too long", "cluster.name", { credentials, cluster: { name: "a".repeat(65) } }],
    ["no name", "cluster.name", { credentials }],
    ["nodes that are a number", "cluster.nodes", { ...MINIMAL_REQUEST, cluster: { name: "c", nodes: 3 } }],
    [
      "a node that is a number",
      "cluster.nodes.0",
      { ...MINIMAL_REQUEST, cluster: { name: "c", nodes: [3] } },
    ],
    [
      "a user name with <",
      "credentials.username",
      { ...MINIMAL_REQUEST, credentials: { username: "a<b", password: "p" } },
    ],
    [
      "a rack id with a dot",
      "node.identity.rack_id",
      { ...MINIMAL_REQUEST, node: { identity: { rack_id: "a.b" } } },
    ],
    [
      "a rack id that is a number",
      "node.identity.rack_id",
      { ...MINIMAL_REQUEST, node: { identity: { rack_id: 1 } } },
    ],
    ["a mismatched action", "action", { ...MINIMAL_REQUEST, action: "join_cluster" }],
    ["a port out of range", "cnm_https_port", { ...MINIMAL_REQUEST, cnm_https_port: 70_000 }],
    ["a port as text", "cnm_https_port", { ...MINIMAL_REQUEST, cnm_https_port: "9443" }],
    ["retries as text", "max_retries", { ...MINIMAL_REQUEST, max_retries: "3" }],
    ["a __proto__ key", "body", '{"__proto__":{"x":1}}'],
  ];
  test.each(BAD)("%s: 400 config_error that names %s", async (_what, field, body) => {
    const response = await post("/v1/bootstrap/create_cluster", body);
    expect([response.statusCode, response.json().error_code]).toEqual([400, "config_error"]);
    expect(response.json().error_details.field).toBe(field);
    expect(response.json().error_details.message).toBe(response.json().description);
    expect(api.bootstrap.state).toEqual({ name: "idle" });
  });

  test("rejects a join with no nodes", async () => {
    const response = await post("/v1/bootstrap/join_cluster", { credentials, cluster: { nodes: [] } });
    expect([response.statusCode, response.json().error_details.field]).toEqual([400, "cluster.nodes"]);
  });

  test("recovery requires recovery_filename if the host has no registry copy", async () => {
    const response = await post("/v1/bootstrap/recover_cluster", MINIMAL_REQUEST);
    expect([response.statusCode, response.json().error_code, response.json().error_details.field]).toEqual([
      400,
      "config_error",
      "recovery_filename",
    ]);
  });

  test("recovery from a file needs no credentials", async () => {
    const response = await post("/v1/bootstrap/recover_cluster", { recovery_filename: "/backup.json" });
    expect([response.statusCode, response.body]).toEqual([200, ""]);
    expect(api.bootstrap.started[0]).toMatchObject({
      action: "recover_cluster",
      request: { recoveryFilename: "/backup.json", credentials: { username: "", password: "" } },
    });
  });

  test("a member accepts only recovery, and only without a leader", async () => {
    await api.createCluster();
    api.bootstrap.lost = 1;
    expect((await post("/v1/bootstrap/recover_cluster", {})).statusCode).toBe(401);
    expect((await post("/v1/bootstrap/join_cluster", JOIN_REQUEST, ADMIN)).statusCode).toBe(409);
    expect((await post("/v1/bootstrap/recover_cluster", {}, ADMIN)).statusCode).toBe(200);
    api.bootstrap.lost = null;
    api.bootstrap.state = COMPLETED;
    const led = await post("/v1/bootstrap/recover_cluster", {}, ADMIN);
    expect([led.statusCode, led.json().error_code]).toEqual([409, "already_in_cluster"]);
  });

  test("rejects an invalid license and names the violation", async () => {
    const response = await post("/v1/bootstrap/create_cluster", { ...MINIMAL_REQUEST, license: "abc" });
    expect([response.statusCode, response.json()]).toEqual([
      406,
      {
        error_code: "invalid_license",
        description: expect.stringContaining("the license is not valid: bad_format") as string,
        error_details: { violation: "bad_format", message: expect.stringContaining("bad_format") as string },
      },
    ]);
  });

  test("rejects a deeply nested body", async () => {
    const response = await post("/v1/bootstrap/create_cluster", `${"[".repeat(1000)}${"]".repeat(1000)}`);
    expect([response.statusCode, response.json().error_code]).toEqual([400, "config_error"]);
  });

  test("an internal error exposes only an incident id", async () => {
    api.bootstrap.start = () => Promise.reject(new Error("the disk said: secret"));
    const response = await post("/v1/bootstrap/create_cluster", MINIMAL_REQUEST);
    expect([response.statusCode, response.json().error_code]).toEqual([500, "internal_error"]);
    expect(response.body).not.toContain("secret");
    const [logged] = api.log.matching("request failed");
    expect(response.json().description).toContain(((logged?.fields ?? {}) as { incident: string }).incident);
  });

  test("credentials never appear in logs or responses", async () => {
    const secret = "s3cr3t";
    const credentials = {
      username: "my_username",
      password: `${secret}-p`,
      token: `${secret}-t`,
      client_cert: `${secret}-c`,
      client_key: `${secret}-k`,
      trusted_ca: `${secret}-a`,
    };
    const location = { url: "u", credentials: { username: "u", password: `${secret}-m` } };
    const all = { ...CREATE_REQUEST, credentials, user_defined_modules: [{ name: "m", location }] };
    const fine = { ...CREATE_REQUEST, credentials: { username: "my_username", password: `${secret}-p` } };
    const outputs: string[] = [];
    for (const path of ["/v1/bootstrap", "/v1/bootstrap/validate"]) {
      for (const action of ["create_cluster", "join_cluster", "recover_cluster"]) {
        for (const body of [all, { ...all, credentials: { ...credentials, password: [secret] } }]) {
          const response = await post(`${path}/${action}`, { ...body, action }, basic("x", secret));
          expect(response.statusCode).toBeGreaterThanOrEqual(400);
          outputs.push(response.body);
        }
      }
    }
    expect((await post("/v1/bootstrap/create_cluster", fine, basic("x", secret))).statusCode).toBe(200);
    outputs.push((await get("/v1/bootstrap")).body, JSON.stringify(api.log.lines));
    expect(outputs.join()).not.toContain(secret);
  });
});
