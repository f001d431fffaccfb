import { mkdtempSync } from "node:fs";
import { readdir, rm, symlink } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { RedisClient } from "#test/integration/engines/database-clients.ts";
import { TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { EXTRA_REDIS_VERSIONS } from "#test/support/engine-versions.ts";

// Hosts that have Valkey and no Redis. Skipped where .ci/setup has found no Valkey.

const LONG = { timeout: 60_000, interval: 100 };
const valkey = EXTRA_REDIS_VERSIONS.find(({ name }) => name.startsWith("valkey"));
const TOOLS = ["server", "cli", "check-rdb", "check-aof"];

const stack = new AsyncDisposableStack();
const programs = mkdtempSync(join(tmpdir(), "muster-valkey-"));
let cli: MusterCommand;

/** Fills the agents' PATH directory with links to Valkey and to every system program except Redis. */
async function install(): Promise<void> {
  const has = new Set<string>();
  for (const directory of ["/usr/local/bin", "/usr/bin", "/usr/sbin", "/bin", "/sbin"]) {
    for (const name of await readdir(directory)) {
      if (name.startsWith("redis-") || has.has(name)) continue;
      has.add(name);
      await symlink(join(directory, name), join(programs, name));
    }
  }
  for (const name of TOOLS.map((tool) => `valkey-${tool}`))
    if (!has.has(name)) await symlink(join(valkey?.directory ?? "", name), join(programs, name));
}

beforeAll(async () => {
  stack.defer(() => rm(programs, { recursive: true }));
  await install();
  const fleet = stack.use(await TestFleet.create({ env: { PATH: programs } }));
  const agents = await fleet.startCluster(2);
  cli = new MusterCommand(agents[0] as AgentProcess);
});
afterAll(() => stack.disposeAsync());

test.skipIf(valkey === undefined)("a Valkey database is created, backed up and restored", async () => {
  const created = await cli.databases("create", "shop", "--engine", "valkey", "--durability", "fast");
  expect(created).toMatchObject({ engine: "redis", nodes: [{ takes_writes: true }, {}] });
  await using client = new RedisClient({ name: "shop", password: created.password ?? "" });
  await client.write(created.nodes[0]?.address ?? "", "a", "x");
  const replica = created.nodes[1]?.address ?? "";
  await vi.waitFor(async () => expect(await client.missing(replica, ["a"])).toEqual([]), LONG);
  await cli.runJson("databases", "backup", "shop");
  await client.write(created.nodes[0]?.address ?? "", "b", "y");
  await cli.runJson("databases", "restore", "shop", "--force");
  const [now] = (await cli.databases("show", "shop")).nodes;
  await vi.waitFor(
    async () => expect(await client.missing(now?.address ?? "", ["a", "b"])).toEqual(["b"]),
    LONG,
  );
  await cli.databases("switchover", "shop");
  await cli.runJson("databases", "delete", "shop", "--no-backup", "--force");
});
