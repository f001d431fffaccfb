import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { secretLocation } from "#agent/credentials/database-node-login-encryption.ts";
import { SECRET_BYTES_MAX } from "#shared/model/instance-environment.ts";
import { ADMIN } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

const key = LoginKey.generate();
const image = "dummy+one";
let cluster: ManifestCluster;

beforeEach(async () => {
  cluster = await ManifestCluster.start({
    secrets: {
      encrypt: async (secret, what) => key.encrypt(secret, secretLocation(what)),
      open: (text, what) => key.decrypt(text, secretLocation(what)),
    },
  });
});
afterEach(() => cluster[Symbol.asyncDispose]());

const mapOf = <T>(count: number, value: T) =>
  Object.fromEntries(Array.from({ length: count }, (_, n) => [`OSP_${n}`, value]));
const variables = (kb: number) => mapOf(kb / 4, "x".repeat(4000));

describe.each([
  ["instances", "instances", {}],
  ["scaling_groups", "elastic-clusters", { size: 0 }],
])("%s", (section, path, basics) => {
  /** Sends a workload in a manifest and to its own route, each as a dry run and for real. Returns the messages. */
  async function refusalsOf(fields: object): Promise<unknown[]> {
    const spec = { image, ...basics, ...fields };
    const manifest = { [section]: { web: spec } };
    const messages = [];
    for (const [url, body] of [
      ["manifest/diff", { manifest }],
      ["manifest/apply", { manifest }],
      [`dry-run/muster/v1/${path}`, { name: "web", ...spec }],
      [path, { name: "web", ...spec }],
    ] as const)
      messages.push((await cluster.send("POST", url, body)).json().error?.message);
    return messages;
  }

  test.each([
    ["120 KB of variables", { env: variables(120) }, /env: .* exceed 96 KiB/],
    ["large secrets", { env: mapOf(4, { secret: "large" }) }, /env: .* exceed 96 KiB/],
    ["30,000 variables", { env: mapOf(30_000, "") }, /env: .* 64 /],
    ["30,000 parameters", { params: mapOf(30_000, "") }, /params: .* 64 /],
    ["600 KB of parameters", { params: mapOf(40, "x".repeat(15_000)) }, /is larger than \d+ bytes/],
    ["13 variables of a VM", { image: "vm", env: mapOf(13, "") }, /env: a VM has at most 12 variables/],
  ])("a dry run and a real request both refuse %s", async (_, fields, message) => {
    const kernel = { url: "https://example.com/a", checksum: "a".repeat(64) };
    await cluster.send("POST", "images", { name: "vm", kind: "vm", kernel });
    await cluster.send("PUT", "secrets/large", { secret: "x".repeat(SECRET_BYTES_MAX) });
    // Fake hosts run no VMs, but the variables are checked before the placement.
    expect(await refusalsOf(fields)).toEqual(Array.from({ length: 4 }, () => expect.stringMatching(message)));
    expect(cluster.state.jobs.size).toBe(0);
  });

  test("variables just below the limit pass a dry run, which creates nothing, and the real request", async () => {
    const body = { name: "web", image, ...basics, env: variables(96) };
    expect((await cluster.send("POST", `dry-run/muster/v1/${path}`, body)).json()).toEqual({ losses: [] });
    expect(cluster.state.jobs.size).toBe(0);
    await cluster.untilSucceeded((await cluster.send("POST", path, body)).json().job);
    expect((await cluster.export("?with_secrets=true"))[section]).toMatchObject({ web: { env: body.env } });
  });

  test("a workload that is over the limit already keeps its variables through other changes", async () => {
    const spec = { image, ...basics, env: mapOf(4, { secret: "key" }) };
    await cluster.send("PUT", "secrets/key", { secret: "small" });
    await cluster.apply({ [section]: { web: spec } });
    await cluster.send("PUT", "secrets/key", { secret: "x".repeat(SECRET_BYTES_MAX) });
    expect(await cluster.apply({ [section]: { web: spec } })).toEqual([]);
    expect(await cluster.apply({ [section]: { web: { ...spec, tags: ["new"] } } })).toHaveLength(1);
  });
});

test("a Senlin profile with too large variables is refused", async () => {
  const spec = {
    type: "muster.instance",
    version: "1.0",
    properties: { system: image, env: variables(120) },
  };
  const payload = { profile: { name: "large", spec } };
  const response = await cluster.api.app.inject({
    method: "POST",
    url: "/v1/profiles",
    headers: ADMIN,
    payload,
  });
  expect([response.statusCode, response.body]).toEqual([400, expect.stringContaining("exceed 96 KiB")]);
});

test("a dry run refuses a manifest whose job would be too large", async () => {
  const instances = mapOf(8, { image, env: variables(80) });
  const response = await cluster.send("POST", "manifest/diff", { manifest: { instances } });
  expect(response.json().error.message).toBe("the job with all changes is larger than 524288 bytes");
});
