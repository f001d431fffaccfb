import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, test } from "vitest";

import type { Job } from "#shared/contract/jobs.ts";
import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { leaderOf, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

// Runs jobs with every step type on real agents (see job-test-agent.ts). Unit tests cover a leader failure after each
// individual job transition, in virtual time.

const MAIN = new URL("job-test-agent.ts", import.meta.url).pathname;
/** Points at which the leader is killed: while the job waits on a condition, and just after it resumes. */
const KILL_POINTS = ["waits for go", "goes", "waits for end", "ends"];

const taskOutputOn = async ({ dir }: AgentProcess): Promise<string[]> =>
  (await readFile(join(dir, "made"), "utf8").catch(() => "")).split("\n");

test("a job completes exactly once although the leader is killed", async () => {
  await using bundle = await Bundle.withMain(MAIN);
  await using fleet = await TestFleet.create({ main: bundle.main });
  const agents = await fleet.startCluster(3);
  const [first] = agents as [AgentProcess];

  for (const [i, moment] of KILL_POINTS.entries()) {
    const id = i + 1;
    const leader = await leaderOf(agents);
    const other = agents.find((agent) => agent !== leader) as AgentProcess;
    const killAt = async (now: string): Promise<void> => {
      if (now !== moment) return;
      await leader.stop("SIGKILL");
      await leader.start();
    };
    const make = (zone: string): Promise<void> =>
      other.until(`the zone ${zone}`, async () => {
        const { status } = await other.post("/api/v1/zone", { name: `${zone} ${id}` });
        return status === 200 || status === 409;
      });
    const read = async (agent: AgentProcess): Promise<Job | null> => {
      const { status, json } = await agent.get(`/muster/v1/jobs/${id}`);
      return status === 200 ? (json as Job) : null;
    };

    other.signal("SIGUSR2");
    await other.until("the job has begun", async () => (await read(other))?.status === "running");
    await killAt("waits for go");
    await make("go");
    await killAt("goes");
    for (const agent of agents)
      await agent.until("it has done its part", async () =>
        (await taskOutputOn(agent)).includes(`thing ${id}`),
      );
    await killAt("waits for end");
    await make("end");
    await killAt("ends");
    for (const agent of agents) {
      await agent.until(
        "it knows that the job has ended",
        async () => typeof (await read(agent))?.ended_at_ms === "number",
      );
      expect(await read(agent), moment).toMatchObject({ status: "success", operations: [{ error: null }] });
    }
  }

  const zones = (await first.get("/api/v1/zone")).json.data as { name: string }[];
  const expected = KILL_POINTS.flatMap((_, i) =>
    ["begun", "go", "end", "done"].map((name) => `${name} ${i + 1}`),
  );
  expect(zones.map(({ name }) => name).toSorted(), "each command took effect once").toEqual(
    expected.toSorted(),
  );
  for (const agent of agents)
    expect(await taskOutputOn(agent)).toEqual(KILL_POINTS.map((_, i) => `thing ${i + 1}`));
});
