import { mkdir, rm, symlink } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { RedisClient } from "#test/integration/engines/database-clients.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  formCluster,
  killProcessesUnder,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { EXTRA_REDIS_VERSIONS } from "#test/support/engine-versions.ts";

// A safe database on three hosts, one of which has a newer Redis. Skipped where .ci/setup has not found both versions.

const LONG = { timeout: 90_000, interval: 200 };
const [OLDER, NEWER] = ["redis-6", "redis-8"].map((series) =>
  EXTRA_REDIS_VERSIONS.find(({ name }) => name.startsWith(series)),
);

describe.skipIf(OLDER === undefined || NEWER === undefined)("a database with one newer replica", () => {
  let fleet: TestFleet;
  let newer: AgentProcess;
  let cli: MusterCommand;
  let client: RedisClient;
  const show = () => cli.databases("show", "shop");
  const hostOf = (name?: string) => fleet.agents.find((one) => one.name === name) as AgentProcess;
  const write = async (key: string) => client.write(`${newer.address}:${(await show()).port}`, key, "x");

  async function install(agent: AgentProcess, version: typeof OLDER): Promise<void> {
    const programs = join(fleet.root, "programs", agent.name);
    await rm(programs, { force: true });
    await symlink(version?.directory ?? "", programs);
    agent.env["PATH"] = `${programs}:${process.env["PATH"]}`;
  }

  async function cutPower(agent: AgentProcess): Promise<void> {
    await agent.stop("SIGKILL");
    await killProcessesUnder(agent.dir);
  }

  beforeAll(async () => {
    fleet = await TestFleet.create();
    await mkdir(join(fleet.root, "programs"));
    for (const version of [NEWER, OLDER, OLDER]) await install(await fleet.add(), version);
    await Promise.all(fleet.agents.map((agent) => agent.start()));
    await formCluster(fleet.agents);
    newer = fleet.agents[0] as AgentProcess;
    cli = new MusterCommand(newer);
    const { password } = await cli.databases("create", "shop", "--durability", "safe");
    client = new RedisClient({ name: "shop", password: password ?? "" });
    await vi.waitFor(() => write("first"), LONG);
  });

  afterAll(async () => {
    await client[Symbol.asyncDispose]();
    await fleet[Symbol.asyncDispose]();
  });

  test("has an older primary, and refuses a switchover to the newer replica", async () => {
    expect((await show()).nodes[0]?.host).not.toBe(newer.name);
    const { code, err } = await cli.run("databases", "switchover", "shop", "--to", newer.name);
    expect([code, err]).toEqual([1, expect.stringContaining("a replica with Redis 6.2 cannot load")]);
  });

  test("keeps the older data if only the newer replica has all writes, until an upgrade", async () => {
    const [primary, stale] = (await show()).nodes.filter(({ host }) => host !== newer.name);
    const older = [primary, stale].map((node) => hostOf(node?.host));
    await cutPower(hostOf(stale?.host));
    await vi.waitFor(() => write("second"), LONG);
    await cutPower(hostOf(primary?.host));
    await hostOf(stale?.host).start();
    await vi.waitFor(async () => {
      const { error } = (await show()).nodes.find(({ host }) => host === stale?.host) ?? {};
      expect(error).toContain("install Redis 8.8 on its host, and run `muster databases upgrade shop`");
    }, LONG);
    expect(await client.missing(stale?.address ?? "", ["first", "second"])).toEqual(["second"]);

    await hostOf(primary?.host).start();
    await vi.waitFor(
      async () => expect((await show()).nodes.every(({ version }) => version)).toBe(true),
      LONG,
    );
    for (const agent of older) await install(agent, NEWER);
    await cli.databases("upgrade", "shop");
    await vi.waitFor(() => write("third"), LONG);
    for (const { address } of (await show()).nodes)
      expect(await client.missing(address, ["first", "second"])).toEqual([]);
  });
});
