import { join } from "node:path";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import { UnmanagedRedis } from "#test/integration/engines/unmanaged-redis-fixture.ts";
import { AUTH, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  addDatabaseHost,
  waitForDetection,
  killWithWatchdog,
  KINDS,
  stageSet,
  type Database,
} from "#test/support/database-hosts.ts";

// Tests giving a name to a replica set that was declared node by node, and then managing it by name.

const LONG = { timeout: 60_000, interval: 100 };
const OWN_PASSWORD = "Old-pass-1";

const stack = new AsyncDisposableStack();
let agents: readonly AgentProcess[];
let declared: readonly Database[];
let cli: MusterCommand;

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  stack.defer(async () => {
    await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
    for (const database of declared) await killWithWatchdog(database);
  });
  const hosts = [await addDatabaseHost(fleet), await addDatabaseHost(fleet)];
  declared = hosts.flat();
  agents = hosts.flatMap(([database]) => database?.host ?? []);
  // Each host also runs two unmanaged, password-protected Redis servers, one of them TLS-only.
  const own = await issueTestCertificate({ name: "redis", hosts: ["redis.example.com"] });
  const files = { login: `default:${OWN_PASSWORD}`, "redis.crt": own.certificate, "redis.key": own.key };
  const plain = [`requirepass ${OWN_PASSWORD}`, "appendonly yes"];
  const secure = [
    "port 0",
    "tls-port PORT",
    "tls-auth-clients no",
    "tls-ca-cert-file FOLDER/redis.crt",
    "tls-cert-file FOLDER/redis.crt",
    "tls-key-file FOLDER/redis.key",
  ];
  const unmanaged: Database[] = [];
  for (const host of agents)
    for (const prefix of ["old", "secure"]) {
      const lines = prefix === "old" ? plain : [...plain, ...secure];
      const redis = stack.use(await UnmanagedRedis.start(lines, { files }));
      const [name, address] = [`${prefix}-${host.name}`, `127.0.0.1:${redis.port}`];
      const engines = JSON.parse(host.env["MUSTER_ENGINES"] ?? "[]") as object[];
      const found = {
        engine: "redis",
        name,
        work_dir: redis.directory,
        listen: address,
        managed: false,
        login_file: join(redis.directory, "login"),
        ...(prefix === "old" ? {} : { tls_ca_file: join(redis.directory, "redis.crt") }),
      };
      host.env["MUSTER_ENGINES"] = JSON.stringify([...engines, found]);
      unmanaged.push({ host, kind: "redis", name, address, workDir: redis.directory });
    }
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  const [first] = agents as [AgentProcess];
  cli = new MusterCommand(first);
  await first.post("/api/v1/zone", { name: "zone" });
  const sets = ["old", "secure"].map((prefix) => unmanaged.filter(({ name }) => name.startsWith(prefix)));
  for (const databases of [...KINDS.map((kind) => declared.filter((one) => one.kind === kind)), ...sets])
    await stageSet(first, databases, await waitForDetection(first, databases));
  expect((await first.call("/api/v1/version", { method: "POST", auth: AUTH })).status).toBe(200);
});
afterAll(() => stack.disposeAsync());

/** Returns the replica set uuid of the first database whose name starts with `prefix`. */
async function setOf(prefix: string): Promise<string> {
  const { databases } = (await cli.runJson("databases")) as {
    databases: { name: string; replicaset: string | null }[];
  };
  return databases.find(({ name }) => name.startsWith(prefix))?.replicaset ?? "";
}

test.each(["tarantool", "redis", "old"])(
  "%s: `databases change --name` gives a declared replica set a name and a port",
  async (prefix) => {
    const uuid = await setOf(prefix);
    await vi.waitFor(
      async () => expect((await cli.databases("show", uuid)).nodes[0]?.takes_writes).toBe(true),
      LONG,
    );
    const name = `shop-${prefix}`;
    const before = await cli.databases("change", uuid, "--name", name);
    expect(before).toMatchObject({
      name,
      replicaset: uuid,
      user: APPLICATION.name,
      password: APPLICATION.password,
    });
    expect(before.port).toBeGreaterThanOrEqual(10_000);
    const clientFor = async (password: string): Promise<TestClient> => {
      const login = { name: APPLICATION.name, password };
      return prefix === "tarantool" ? TarantoolClient.start(login) : new RedisClient(login);
    };
    {
      await using client = await clientFor(APPLICATION.password);
      await client.write(before.nodes[0]?.address ?? "", "a", "x");
    }
    const changed = await cli.databases("change", name, "--new-password", "--memory", "300M");
    expect(changed.password).not.toBe(APPLICATION.password);
    await cli.runJson("databases", "backup", name);
    const moved = await cli.databases("switchover", name);
    expect(moved.nodes[0]?.host).toBe(before.nodes[1]?.host);
    await using client = await clientFor(changed.password ?? "");
    expect(await client.missing(moved.nodes[0]?.address ?? "", ["a"])).toEqual([]);
    await client.write(moved.nodes[0]?.address ?? "", "b", "y");
    expect(moved.backup?.newest_ms).toBeGreaterThan(0);
  },
);

test("a TLS-only Redis can be adopted and gets a rediss:// URL", async () => {
  const uuid = await setOf("secure");
  await vi.waitFor(
    async () => expect((await cli.databases("show", uuid)).nodes[0]?.takes_writes).toBe(true),
    LONG,
  );
  const named = await cli.databases("change", uuid, "--name", "shop-secure", "--memory", "300M");
  expect(named.urls[0]).toMatch(/^rediss:\/\/[^/]+@127\.0\.0\.1:1\d{4}$/);
  const safe = await cli.run("databases", "change", "shop-secure", "--durability", "safe");
  expect(safe).toMatchObject({ code: 1, err: expect.stringContaining("when Redis uses your own TLS files") });
  expect((await cli.databases("show", "shop-secure")).promise).toBe("fast");
  const moved = await cli.databases("switchover", "shop-secure");
  expect(moved.nodes[0]?.host).toBe(named.nodes[1]?.host);
});
