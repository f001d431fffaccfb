import { afterAll, beforeAll, expect, test } from "vitest";

import { AUTH, TestFleet, untilVoters, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

// Tests that an acknowledged user change takes effect on all agents at once, despite replication lag.

const ROUNDS = 4;

let fleet: TestFleet;
let agents: AgentProcess[] = [];

beforeAll(async () => {
  fleet = await TestFleet.create();
  agents = await fleet.startCluster(3);
  await untilVoters(agents, 3);
});

afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
});

/** Creates an administrator through the given agent. */
async function addAdmin(
  at: AgentProcess,
  name: string,
): Promise<{ readonly uid: number; readonly auth: string }> {
  const email = `${name}@example.com`;
  const created = await at.post("/v1/users", { email, password: "Much-to-look-at-1", name, role: "admin" });
  expect(created.status).toBe(200);
  return { uid: created.json.uid, auth: `${email}:Much-to-look-at-1` };
}

test("a new user can log in on every agent immediately", async () => {
  const [first, ...others] = agents as [AgentProcess, ...AgentProcess[]];
  for (let round = 0; round < ROUNDS; round += 1) {
    const { auth } = await addAdmin(first, `new-${round}`);
    const responses = await Promise.all(others.map((agent) => agent.call("/api/v1/zone", { auth })));
    expect(responses.map(({ status }) => status)).toEqual(others.map(() => 200));
  }
});

const USER_CHANGES = [
  ["deleted", "DELETE", undefined, 401],
  ["made a viewer", "PUT", { role: "db_viewer" }, 403],
  ["given another password", "PUT", { password: "Another-one-2" }, 401],
] as const;

test.each(USER_CHANGES)(
  "an administrator who was %s immediately loses write access on every agent",
  async (what, method, body, status) => {
    const [first, ...others] = agents as [AgentProcess, ...AgentProcess[]];
    for (let round = 0; round < ROUNDS; round += 1) {
      const { uid, auth } = await addAdmin(first, `${what.replaceAll(" ", "-")}-${round}`);
      const write = (agent: AgentProcess, name: string) =>
        agent.call("/api/v1/zone", { method: "POST", body: { name }, auth });
      // Warm the other agents' password caches, so that later requests skip hashing.
      for (const agent of others)
        expect((await write(agent, `${what} ${round} ${agent.name}`)).status).toBe(200);
      const change = { method, auth: AUTH, ...(body === undefined ? {} : { body }) };
      expect((await first.call(`/v1/users/${uid}`, change)).status).toBe(200);
      const late = await Promise.all(
        others.map((agent) => write(agent, `late ${what} ${round} ${agent.name}`)),
      );
      expect(late.map((response) => response.status)).toEqual(others.map(() => status));
    }
  },
);
