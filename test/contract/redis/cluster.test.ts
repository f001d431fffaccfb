import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { POLICY_DEFAULT } from "#shared/registry/records/cluster.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { ADMIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

import { CREATE_REQUEST } from "./bootstrap-examples.ts";

// Tests the Redis Enterprise cluster, policy, license and schema routes that clients use after bootstrap.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function get(url: string, headers: Record<string, string> = ADMIN) {
  return api.app.inject({ method: "GET", url, headers });
}

function put(url: string, payload: object, headers: Record<string, string> = ADMIN) {
  return api.app.inject({ method: "PUT", url, payload, headers });
}

const { certificate: CA } = await issueTestCertificate({ name: "root", ca: true });
const LICENSE = CREATE_REQUEST.license;

describe("/v1/cluster", () => {
  const DEFAULT_CLUSTER = {
    name: "my.cluster",
    created_time: "2023-11-14T22:13:20Z",
    rack_aware: false,
    cnm_https_port: 9443,
    mtls_trusted_ca: "",
    dns_suffixes: [],
    password_min_length: 8,
    email_alerts: false,
    incarnation: 1,
  };

  test("GET returns the cluster's settings", async () => {
    const response = await get("/v1/cluster");
    expect([response.statusCode, response.json()]).toEqual([200, DEFAULT_CLUSTER]);
  });

  test("PUT updates supported fields, ignores others and returns the cluster", async () => {
    const dns_suffixes = [{ name: "db.example", cluster_default: true }];
    const changes = { mtls_trusted_ca: CA, dns_suffixes };
    const response = await put("/v1/cluster", {
      ...changes,
      name: "my.cluster",
      email_alerts: true,
      cm_port: 1,
    });
    expect([response.statusCode, response.json()]).toEqual([200, { ...DEFAULT_CLUSTER, ...changes }]);
    expect((await get("/v1/cluster")).json()).toEqual({ ...DEFAULT_CLUSTER, ...changes });
    expect((await put("/v1/cluster", { mtls_trusted_ca: "" })).json()).toEqual({
      ...DEFAULT_CLUSTER,
      dns_suffixes,
    });
  });

  test("password_min_length is stored and enforced for new passwords", async () => {
    const user = { email: "eve", password: "eight888" };
    const create = () => api.app.inject({ method: "POST", url: "/v1/users", payload: user, headers: ADMIN });
    const response = await put("/v1/cluster", { password_min_length: 9 });
    expect([response.statusCode, response.json().password_min_length]).toEqual([200, 9]);
    const refused = await create();
    expect([refused.statusCode, refused.json().error_details]).toMatchObject([
      400,
      { field: "password", rule: "must have at least 9 characters" },
    ]);
    const changed = await api.app.inject({
      method: "PUT",
      url: "/v1/users/1",
      payload: { password: "eight888" },
      headers: ADMIN,
    });
    expect(changed.statusCode).toBe(400);
    expect((await put("/v1/cluster", { password_min_length: 8 })).statusCode).toBe(200);
    expect((await create()).statusCode).toBe(200);
    expect((await put("/v1/cluster", { password_min_length: 1 })).json()).toEqual(DEFAULT_CLUSTER);
  });

  test.each([
    ["password_complexity", true, false],
    ["password_expiration_duration", 90, 0],
    ["login_lockout_threshold", 5, 0],
    ["encrypt_pkeys", true, false],
    ["min_control_TLS_version", "1.3", "1.2"],
  ])("%s: rejects %j as unsupported and accepts %j", async (field, more, same) => {
    const refused = await put("/v1/cluster", { [field]: more, mtls_trusted_ca: CA });
    expect([refused.statusCode, refused.json().error_code, refused.json().error_details.field]).toEqual([
      406,
      "setting_not_supported",
      field,
    ]);
    const taken = await put("/v1/cluster", { [field]: same });
    expect([taken.statusCode, taken.json()]).toEqual([200, DEFAULT_CLUSTER]);
  });

  test.each(["dry_run", "dry_run=true", "dry_run=1"])(
    "?%s returns the result without applying it",
    async (query) => {
      const before = api.registry.state.index;
      const response = await put(`/v1/cluster?${query}`, { mtls_trusted_ca: CA });
      expect([response.statusCode, response.json().mtls_trusted_ca]).toEqual([200, CA]);
      const refused = await put(`/v1/cluster?${query}`, { rack_aware: true });
      expect([refused.statusCode, refused.json().error_code]).toEqual([406, "change_refused"]);
      expect((await get("/v1/cluster")).json()).toEqual(DEFAULT_CLUSTER);
      expect(api.registry.state.index).toBe(before);
    },
  );

  test("?dry_run=false applies the change; an invalid value returns 400", async () => {
    await put("/v1/cluster?dry_run=false", { mtls_trusted_ca: CA });
    expect((await get("/v1/cluster")).json().mtls_trusted_ca).toBe(CA);
    expect((await put("/v1/cluster?dry_run=perhaps", {})).statusCode).toBe(400);
  });

  test.each([
    ["another name", { name: "other" }, "cluster_name_fixed", "name"],
    ["a non-PEM CA", { mtls_trusted_ca: "abc" }, "invalid_certificate", "mtls_trusted_ca"],
    [
      "a key instead of a certificate",
      { mtls_trusted_ca: CA.replaceAll("CERTIFICATE", "PRIVATE KEY") },
      "invalid_certificate",
      "mtls_trusted_ca",
    ],
    ["text after the CA", { mtls_trusted_ca: `${CA}x` }, "invalid_certificate", "mtls_trusted_ca"],
  ])("%s: 406", async (_what, body, code, field) => {
    const response = await put("/v1/cluster", body);
    expect([response.statusCode, response.json().error_code]).toEqual([406, code]);
    expect(response.json().error_details.field).toBe(field);
    expect((await get("/v1/cluster")).json()).toEqual(DEFAULT_CLUSTER);
  });

  test.each([
    ["rack_aware", "true"],
    ["mtls_trusted_ca", 1],
    ["dns_suffixes", {}],
  ])("%s of %j: 400", async (field, value) => {
    const response = await put("/v1/cluster", { [field]: value });
    expect([response.statusCode, response.json().error_details.field]).toEqual([400, field]);
  });
});

describe("/v1/cluster/policy", () => {
  test("GET returns the policy and PUT updates the given fields", async () => {
    const before = { rack_aware: false, ...POLICY_DEFAULT };
    expect((await get("/v1/cluster/policy")).json()).toEqual(before);
    const response = await put("/v1/cluster/policy", { default_shards_placement: "dense", unknown: 1 });
    expect([response.statusCode, response.json()]).toEqual([
      200,
      { ...before, default_shards_placement: "dense" },
    ]);
    expect(api.registry.state.cluster?.policy).toEqual({
      ...POLICY_DEFAULT,
      default_shards_placement: "dense",
    });
  });

  test("rack awareness requires racks on all nodes and cannot be disabled", async () => {
    const early = await put("/v1/cluster/policy", { rack_aware: true });
    expect([early.statusCode, early.json().error_code]).toEqual([406, "change_refused"]);
    expect(early.json().description).toContain("host-1.example");
    await put("/v1/nodes/1", { rack_id: "r1" });
    expect((await put("/v1/cluster/policy", { rack_aware: true })).json().rack_aware).toBe(true);
    expect((await get("/v1/cluster")).json().rack_aware).toBe(true);
    const back = await put("/v1/cluster/policy", { rack_aware: false });
    expect([back.statusCode, back.json().error_code]).toEqual([406, "change_refused"]);
  });

  test("restore_default resets the policy", async () => {
    const before = (await get("/v1/cluster/policy")).json();
    await put("/v1/cluster/policy", { default_shards_placement: "dense", shards_overbooking: false });
    const restored = await put("/v1/cluster/policy/restore_default", {});
    expect([restored.statusCode, restored.json()]).toEqual([200, before]);
  });

  test.each([
    ["default_shards_placement", "scattered"],
    ["default_sharded_proxy_policy", "none"],
    ["shards_overbooking", 1],
  ])("%s of %j: 400", async (field, value) => {
    const response = await put("/v1/cluster/policy", { [field]: value });
    expect([response.statusCode, response.json().error_details.field]).toEqual([400, field]);
  });

  test("a stale If-Match returns 412", async () => {
    const { etag } = (await get("/v1/cluster/policy")).headers;
    const mine = { ...ADMIN, "if-match": String(etag) };
    expect((await put("/v1/cluster/policy", { shards_overbooking: false }, mine)).statusCode).toBe(200);
    expect((await put("/v1/cluster/policy", { shards_overbooking: true }, mine)).statusCode).toBe(412);
  });
});

describe("/v1/license", () => {
  test("returns 404 until set, then the text as both license and key", async () => {
    const none = await get("/v1/license");
    expect([none.statusCode, none.json().error_code]).toEqual([404, "not_found"]);
    const set = await put("/v1/license", { license: LICENSE });
    const shown = {
      license: LICENSE,
      key: LICENSE,
      // Typed clients cannot parse a license without `expired`.
      expired: false,
      features: [],
      shards_limit: 0,
      ram_shards_limit: 0,
      ram_shards_in_use: 0,
      flash_shards_limit: 0,
      flash_shards_in_use: 0,
    };
    expect([set.statusCode, set.json()]).toEqual([200, shown]);
    expect((await get("/v1/license")).json()).toEqual(shown);
    // A Terraform module searches the response for `shards_limit`.
    expect(set.body).toContain('"shards_limit"');
  });

  test("an invalid license returns 406 and keeps the old one", async () => {
    await put("/v1/license", { license: LICENSE });
    const response = await put("/v1/license", { license: "abc" });
    expect([response.statusCode, response.json().error_code]).toEqual([406, "invalid_license"]);
    expect(response.json().error_details.violation).toBe("bad_format");
    expect((await get("/v1/license")).json().license).toBe(LICENSE);
  });

  test("an empty string removes the license", async () => {
    await put("/v1/license", { license: LICENSE });
    const response = await put("/v1/license", { license: "" });
    expect([response.statusCode, response.body]).toEqual([200, ""]);
    expect((await get("/v1/license")).statusCode).toBe(404);
  });

  test.each([{}, { license: 1 }])("%j: 400", async (body) => {
    const response = await put("/v1/license", body);
    expect([response.statusCode, response.json().error_details.field]).toEqual([400, "license"]);
  });
});

describe("/v1/jsonschema", () => {
  test("serves a schema for each object of this API", async () => {
    const all = (await get("/v1/jsonschema")).json();
    const names = [
      "bdb",
      "bootstrap",
      "bootstrap_status",
      "cluster",
      "cluster_settings",
      "license",
      "node",
      "node_status",
      "user",
    ];
    expect(Object.keys(all).toSorted()).toEqual(names);
    for (const name of names) {
      const one = await get(`/v1/jsonschema?object=${name}`);
      expect([one.statusCode, one.json().type]).toEqual([200, "object"]);
      expect(one.json()).toEqual(all[name]);
    }
    expect(all.bootstrap.properties.node.properties.identity.properties.uid).toEqual({
      type: "integer",
      minimum: 1,
    });
  });

  test.each(["shard", "__proto__", "constructor"])("returns 406 for the unknown object %s", async (name) => {
    const response = await get(`/v1/jsonschema?object=${name}`);
    expect([response.statusCode, response.json().error_code]).toEqual([406, "unknown_object"]);
  });
});

describe("access control", () => {
  test("reads need a user; writes need an administrator and a quorum", async () => {
    await api.addViewer();
    await put("/v1/license", { license: LICENSE });
    const paths = ["/v1/cluster", "/v1/cluster/policy", "/v1/license"];
    for (const path of [...paths, "/v1/cluster/check", "/v1/jsonschema"]) {
      expect([path, (await get(path, VIEWER)).statusCode]).toEqual([path, 200]);
      expect([path, (await get(path, {})).statusCode]).toEqual([path, 401]);
    }
    for (const path of paths) {
      const response = await put(path, { license: LICENSE }, VIEWER);
      expect([path, response.statusCode, response.json().error_code]).toEqual([path, 403, "forbidden"]);
    }
    api.registry.quorum = false;
    for (const path of paths) {
      expect((await get(path)).statusCode).toBe(200);
      const response = await put(path, { license: LICENSE });
      expect([path, response.statusCode, response.json().error_code]).toEqual([path, 503, "quorum_lost"]);
    }
  });

  test("returns 503 before a cluster exists", async () => {
    const idle = new FakeApi();
    await using _ = idle;
    const paths = [
      "/v1/nodes",
      "/v1/nodes/1",
      "/v1/nodes/status",
      "/v1/cluster",
      "/v1/cluster/check",
      "/v1/license",
    ];
    for (const url of [...paths, "/v1/users", "/v1/jsonschema", "/v1/local/node/master_healthcheck"]) {
      const response = await idle.app.inject({ method: "GET", url });
      expect([url, response.statusCode, response.json().error_code]).toEqual([url, 503, "not_in_cluster"]);
    }
  });
});
