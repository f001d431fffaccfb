import { mkdir, mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { manifestCommands } from "#agent/cli/configuration/apply-and-export.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";
import { APPLICATION_CHARS_MAX } from "#shared/registry/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

// Shards need real agents: see test/e2e/databases/sharding.test.ts.

const SOURCE = "local queue = 'redis://shop:hunter2@queue'\nfunction muster_schema() end\n";
const SHARDING = {
  buckets: 300,
  application: { text: SOURCE },
  rebalancer: {
    mode: "off",
    max_sending: 10,
    max_receiving: 20,
    disbalance_threshold: 0,
    send_timeout_s: 2.5,
  },
};

let cluster: ManifestCluster;
beforeEach(async () => {
  cluster = await ManifestCluster.start();
});
afterEach(() => cluster[Symbol.asyncDispose]());

const applied = ({ state } = cluster) => appliedConfiguration(state)?.shardings[0];

async function orchestrator(path: string, payload?: object): Promise<void> {
  const request = { method: "POST", url: `/api/v1/${path}`, headers: ADMIN } as const;
  const response = await cluster.api.app.inject({ ...request, ...(payload && { payload }) });
  expect(response.json()).toMatchObject({ status: true });
}

/** Applies a shard that was assembled by hand, whose node no host runs. */
async function addShard(): Promise<string> {
  const [node, set] = [crypto.randomUUID(), crypto.randomUUID()];
  await orchestrator("zone", { name: "hall" });
  const logins = { user: "shop:Selling-1", repl_user: "copier:Copying-1" };
  const member = cluster.state.members.values().next().value ?? expect.unreachable();
  cluster.state.members.set(member.peer, {
    ...member,
    engines: [{ uuid: node, name: "shard", engine: "tarantool" }],
  });
  await orchestrator("registry/node", { uuid: node, uri: "host:3301", zone_id: 1, ...logins });
  await orchestrator("replicaset", { uuid: set, replicaset: [{ uuid: node, master: true }] });
  await orchestrator("version");
  return set;
}

test("the section turns sharding on, and its omitted fields return to their defaults", async () => {
  const preview = await cluster.send("POST", "manifest/diff", { manifest: { sharding: SHARDING } });
  expect(preview.body).not.toContain("hunter2");
  expect(await cluster.apply({ sharding: SHARDING })).toEqual(["create sharding"]);
  expect(applied()).toMatchObject({
    bucketCount: 300,
    application: SOURCE,
    rebalancer: {
      rebalancer_mode: "off",
      rebalancer_max_sending: 10,
      rebalancer_max_receiving: 20,
      rebalancer_disbalance_threshold: 0,
      rebalancer_bucket_send_timeout: 2.5,
    },
  });
  expect((await cluster.send("GET", "jobs/1")).body).not.toContain("hunter2");
  expect(await cluster.apply({ sharding: SHARDING })).toEqual([]);
  expect(await cluster.apply({ databases: {} }, { prune: true })).toEqual([]);

  expect(await cluster.apply({ sharding: { rebalancer: { max_sending: 2 } } })).toEqual(["change sharding"]);
  expect(applied()).toEqual({ name: "default", bucketCount: 300, rebalancer: { rebalancer_max_sending: 2 } });
});

test("the section is compared with what runs, and publishes nothing else", async () => {
  await cluster.apply({ sharding: SHARDING });
  await orchestrator("zone", { name: "staged" });
  await orchestrator("sharding/cfg", { application: "-- staged", rebalancer_max_sending: 3 });
  expect(await cluster.apply({ sharding: SHARDING })).toEqual([]);

  const rebalancer = { ...SHARDING.rebalancer, max_sending: 3 };
  expect(await cluster.apply({ sharding: { ...SHARDING, rebalancer } })).toEqual(["change sharding"]);
  expect(applied()).toMatchObject({ application: SOURCE, rebalancer: { rebalancer_max_sending: 3 } });
  expect(appliedConfiguration(cluster.state)?.zones).toEqual([]);
  expect([...cluster.state.shardings.values()]).toMatchObject([{ application: "-- staged" }]);
});

test("an export changes nothing where it came from, and rebuilds the sharding elsewhere", async () => {
  await cluster.apply({ sharding: SHARDING });
  const { sharding: masked } = await cluster.export("?with_sharding=true");
  expect(masked).toEqual({ ...SHARDING, application: { text: SOURCE.replace("hunter2", MASK) } });
  expect(await cluster.apply({ sharding: masked })).toEqual([]);

  await using other = await ManifestCluster.start();
  await expect(other.apply({ sharding: masked })).rejects.toThrow("muster export --with-secrets");
  const { sharding } = await cluster.export("?with_sharding=true&with_secrets=true");
  await other.apply({ sharding });
  expect(applied(other)).toEqual(applied());
});

test("shards keep their bucket count, and lose their application only by force", async () => {
  await cluster.apply({ sharding: SHARDING });
  const shard = await addShard();
  const resharded = { sharding: { ...SHARDING, buckets: 600 } };
  await expect(cluster.apply(resharded, { force: true })).rejects.toThrow("buckets: must stay 300");
  await expect(cluster.apply({ sharding: {} })).rejects.toThrow("The sharded application is removed");

  await cluster.api.app.inject({ method: "DELETE", url: `/api/v1/replicaset/${shard}`, headers: ADMIN });
  await orchestrator("version?force=true");
  expect(await cluster.apply(resharded, { force: true })).toEqual(["change sharding"]);
  expect(applied()?.bucketCount).toBe(600);
});

test.each([
  [{ application: "shop.lua" }, "only the command line reads local files"],
  [{ application: { text: " \n" } }, "is empty"],
  [{ application: { text: "-".repeat(APPLICATION_CHARS_MAX + 1) } }, "more than 131072 characters"],
  [{ rebalancer: { max_sending: 16 } }, "max_sending"],
])("the section %# is refused with its cause", async (sharding, message) => {
  await expect(cluster.apply({ sharding })).rejects.toThrow(message);
});

test.each([
  ["a byte order mark", SOURCE, Buffer.from(`\uFEFF${SOURCE}`)],
  ["UTF-16", SOURCE, Buffer.from(`\uFEFF${SOURCE}`, "utf16le")],
  ["the largest size", '"\n'.repeat(APPLICATION_CHARS_MAX / 2), null],
])("`muster apply` reads an application with %s beside the manifest", async (_what, source, bytes) => {
  await using root = await mkdtempDisposable(join(tmpdir(), "muster-sharding-"));
  await using cli = await CliRunner.start(cluster.api, manifestCommands);
  const file = join(root.path, "cluster.yaml");
  await mkdir(join(root.path, "lua"));
  await writeFile(file, "sharding: { application: lua/shop.lua }");
  await expect(cli.run("apply", "-f", file)).rejects.toThrow(/cluster\.yaml:1:26: .*no such file/);
  await writeFile(join(root.path, "lua/shop.lua"), bytes ?? source);
  expect(await cli.run("apply", "-f", file)).toMatch(/^\+ sharding\n.*\n +application: .*, checksum \w+$/m);
  expect(applied()).toMatchObject({ bucketCount: 3000, application: source });
});
