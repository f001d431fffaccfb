import { expect } from "vitest";

import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { LeaderMonitor } from "./leader-monitor.ts";
import { pause, type Load } from "./load-generator.ts";

/** Waits until every agent reports all members as alive. */
export async function untilAllAlive(agents: readonly AgentProcess[]): Promise<void> {
  for (const agent of agents) {
    await agent.until("sees all members alive", async () => {
      const response = await agent.get("/muster/v1/members");
      const members = (response.json?.members ?? []) as { liveness: string }[];
      return members.length === agents.length && members.every(({ liveness }) => liveness === "alive");
    });
  }
}

/** During a fault, one leader change is tolerated per interval of this length. */
const LEADER_CHANGE_INTERVAL_MS = 30_000;

/**
 * Asserts that for `forMs` the agents keep acknowledging writes and the leader changes at most once per 30 s (constant
 * elections are as bad as no leader). Returns the leader history.
 */
export async function expectStableLeadership(
  load: Load,
  agents: readonly AgentProcess[],
  forMs: number,
): Promise<string> {
  await using watch = new LeaderMonitor(agents);
  const over = pause(forMs);
  await load.untilMore(20, agents);
  await over;
  await load.untilMore(10, agents);
  expect(watch.changes, watch.history).toBeLessThanOrEqual(Math.ceil(forMs / LEADER_CHANGE_INTERVAL_MS));
  return watch.history;
}
