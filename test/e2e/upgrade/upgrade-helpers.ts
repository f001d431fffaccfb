import { expect } from "vitest";

import { AUTH, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

export async function makeLeader(agent: AgentProcess): Promise<void> {
  await agent.until("leads", async () => {
    return (await agent.post("/muster/v1/leader", { to: agent.name })).status === 200;
  });
}

async function levelOf(agent: AgentProcess): Promise<number> {
  return (await agent.get("/muster/v1/status")).json?.cluster?.level as number;
}

export async function untilLevel(agents: readonly AgentProcess[], level: number): Promise<void> {
  for (const agent of agents)
    await agent.until(`goes by level ${level}`, async () => (await levelOf(agent)) === level);
}

/** Padding for a command that will be rejected, so that it grows the log but not the registry state. */
const PADDING_CHARS = 450_000;
const CONCURRENT_WRITES = 4;

/** Writes until the agents have compacted all current log entries, so a lagging peer needs a snapshot. */
export async function untilLogCompacted(agents: readonly AgentProcess[]): Promise<void> {
  const [first] = agents as [AgentProcess];
  const { applied } = (await first.get("/muster/v1/status")).json.registry as { applied: number };
  await untilSnapshot(agents, ({ upTo }) => upTo > applied);
}

/** Writes until each agent takes a snapshot that satisfies `matches`. `upTo` is the last compacted index. */
export async function untilSnapshot(
  agents: readonly AgentProcess[],
  matches: (taken: { readonly upTo: number }) => boolean = () => true,
): Promise<void> {
  const [first] = agents as [AgentProcess];
  const missing = new Set(agents);
  using watching = new DisposableStack();
  for (const agent of agents) {
    const onLine = (line: string): void => {
      if (!line.includes("took a snapshot of the registry")) return;
      if (matches(JSON.parse(line) as { upTo: number })) missing.delete(agent);
    };
    watching.use(agent.onLine(onLine));
  }
  const weights = { ["x".repeat(PADDING_CHARS)]: {} };
  await first.until("enough is written for a snapshot", async () => {
    const writes = Array.from({ length: CONCURRENT_WRITES }, () =>
      first.post("/api/v1/zones/weights", { weights }),
    );
    // On a busy machine, these large writes can outlast their deadline.
    for (const { status, text } of await Promise.all(writes)) expect([400, 504], text).toContain(status);
    return missing.size === 0;
  });
}

/** Requests that the registry rejects, most with a message that becomes replicated state. Requires zone 1. */
const REFUSED = [
  ["POST", "/api/v1/zones/weights", { weights: { 999_999: {} } }],
  ["POST", "/api/v1/zones/weights", { weights: { 1: { 1: 1 } } }],
  ["DELETE", "/api/v1/zone/999999", undefined],
  ["POST", "/api/v1/registry/node", { uuid: "unknown", zone_id: 1, uri: "host:3301", cfg: {} }],
  ["PUT", "/v1/cluster/policy", { rack_aware: true }],
  ["DELETE", "/v1/users/1", undefined],
] as const;

/** Sends each request in `REFUSED` to the agent and expects a 4xx response. */
export async function expectRefusals(agent: AgentProcess): Promise<void> {
  for (const [method, path, body] of REFUSED) {
    const { status, text } = await agent.call(path, { method, auth: AUTH, body });
    expect(Math.floor(status / 100), `${method} ${path}: ${status} ${text}`).toBe(4);
  }
}

/** Asserts that all agents have the same state hash at a common log index and that none has halted. */
export async function expectAgreement(agents: readonly AgentProcess[]): Promise<void> {
  const [first] = agents as [AgentProcess];
  /**
   * Log index → agent → state hash. Under load, agents are rarely at the same index, so they are polled until one index
   * has been seen on all.
   */
  const seen = new Map<number, Map<string, string>>();
  let common: ReadonlyMap<string, string> = new Map();
  await first.until("all were seen at the same index", async () => {
    for (const { name, index, hash } of await Promise.all(agents.map(stateDigestOf))) {
      const there = seen.get(index) ?? new Map<string, string>();
      seen.set(index, there.set(name, hash));
      if (there.size === agents.length) common = there;
    }
    return common.size > 0;
  });
  const [hash] = common.values();
  expect(Object.fromEntries(common)).toEqual(Object.fromEntries(agents.map(({ name }) => [name, hash])));
  for (const agent of agents) {
    const { halted } = (await agent.get("/muster/v1/status")).json.registry as { halted: string | null };
    expect(halted, agent.name).toBeNull();
  }
}

/** Matches log lines of an agent whose registry has diverged or that cannot apply a committed entry. */
const DIVERGENCE_PATTERN = /quarantine|stands still|stopped applying changes|has halted|differs/;

/** Asserts that no agent has ever logged a diverged or halted registry, even temporarily. */
export function expectNoDivergence(agents: readonly AgentProcess[]): void {
  const lines = agents.flatMap(({ output }) => output.split("\n"));
  expect(lines.filter((line) => DIVERGENCE_PATTERN.test(line))).toEqual([]);
}

interface StateDigest {
  readonly name: string;
  readonly index: number;
  readonly hash: string;
}

/** Returns the agent's log index and state hash from a backup, which is a header line and then the state. */
async function stateDigestOf(agent: AgentProcess): Promise<StateDigest> {
  const { status, text } = await agent.get("/muster/v1/backup");
  expect(status, text).toBe(200);
  const { index, hash } = JSON.parse(text.slice(text.indexOf("\n"))) as Omit<StateDigest, "name">;
  return { name: agent.name, index, hash };
}
