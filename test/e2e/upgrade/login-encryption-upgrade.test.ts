import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test } from "vitest";

import { AUTH, MAIN, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { membersOf } from "#test/e2e/cluster/cluster-helpers.ts";

// Tests a rolling upgrade from 0.1.0, which stored database logins in plaintext.

const PASSWORD = "m4rk3r-0f-a-s3cret-th4t-was-r3ad4ble";
const stack = new AsyncDisposableStack();
let agents: [AgentProcess, AgentProcess, AgentProcess];
let path: string;

beforeAll(async () => {
  const released = stack.use(await ReleasedAgent.unpack());
  const fleet = stack.use(await TestFleet.create({ main: released.main }));
  agents = (await fleet.startCluster(3)) as typeof agents;
});
afterAll(() => stack.disposeAsync());

interface NodeLogins {
  readonly user?: string;
  readonly repl_user?: string;
}

async function readLogins(agent: AgentProcess): Promise<NodeLogins> {
  const { json } = await agent.get(path);
  return Object.values((json?.data ?? {}) as Record<string, NodeLogins>)[0] ?? {};
}

test("logins stay readable during the upgrade, and no store file holds plaintext afterwards", async () => {
  const [first, second, third] = agents;
  const uuid = (await membersOf(first))[0]?.uuid ?? "";
  path = `/api/v1/registry/node/${uuid}`;
  const user = `shop:${PASSWORD}`;
  await first.post("/api/v1/zone", { name: "zone" });
  const node = { zone_id: 1, uuid, uri: "host:3301", user, repl_user: user, cfg: {} };
  expect((await first.post("/api/v1/registry/node", node)).status).toBe(200);
  expect(await filesWith(first)).not.toEqual([]);

  for (const agent of agents) {
    expect(await agent.stop()).toBe(0);
    agent.main = MAIN;
    await agent.start();
    const other = agent === third ? first : third;
    const changed = { method: "PUT", auth: AUTH, body: { repl_user: `${agent.name}:${PASSWORD}` } };
    await agent.until("takes a login", async () => (await agent.call(path, changed)).status === 200);
    const now = { user, repl_user: changed.body.repl_user };
    for (const asked of [agent, other]) {
      await asked.until("shows the login", async () => {
        const { user, repl_user } = await readLogins(asked);
        return user === now.user && repl_user === now.repl_user;
      });
    }
  }
  for (const agent of [first, second, third]) {
    await agent.until("has no login in clear text left", async () => (await filesWith(agent)).length === 0);
  }
  await second.untilLogged("purged all plaintext logins");
  // A restart does not repeat the plaintext cleanup.
  await second.stop();
  await second.start();
  await second.until("shows the login", async () => "user" in (await readLogins(second)));
  expect(second.output.split("purged all plaintext logins").length - 1).toBe(1);
});

/** Files of the agent's store that contain the password. LevelDB may remove one while it is read. */
async function filesWith({ dir }: AgentProcess): Promise<string[]> {
  const found: string[] = [];
  const names = (await readdir(dir)).filter((name) => name.startsWith("store"));
  for (const name of names) {
    const inner =
      name === "store" ? (await readdir(join(dir, name))).map((file) => join(name, file)) : [name];
    for (const file of inner) {
      const bytes = await readFile(join(dir, file)).catch(() => Buffer.alloc(0));
      if (bytes.includes(PASSWORD)) found.push(file);
    }
  }
  return found;
}
