import { afterEach, beforeEach, expect, test } from "vitest";

import { leaderOf, TestFleet, untilVoters, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

let fleet: TestFleet;

beforeEach(async () => {
  fleet = await TestFleet.create();
});

afterEach(async () => {
  await fleet[Symbol.asyncDispose]();
});

/**
 * Creates a zone, retrying while there is no leader. A 409 counts as success, because an earlier attempt with an
 * unknown outcome may have committed.
 */
async function untilWritten(agent: AgentProcess, name: string): Promise<void> {
  await agent.until(`has written ${name}`, async () => {
    return [200, 409].includes((await agent.post("/api/v1/zone", { name })).status);
  });
}

/** The outcome of one write, as observed by the client. */
interface Attempt {
  readonly name: string;
  readonly outcome: "acknowledged" | "refused" | "unknown";
}

test("kill -9 of the leader under load neither loses nor duplicates acknowledged writes", async () => {
  const agents = await fleet.startCluster(3);
  const attempts: Attempt[] = [];
  const stop = new AbortController();
  let killed: AgentProcess | null = null;

  const client = async (number: number): Promise<void> => {
    for (let i = 0; !stop.signal.aborted; i += 1) {
      const agent = agents[(number + i) % agents.length] as AgentProcess;
      if (agent === killed) continue;
      const name = `load ${number}-${i}`;
      const outcome = await agent.post("/api/v1/zone", { name }).then(
        ({ status }): Attempt["outcome"] =>
          status === 200 ? "acknowledged" : status === 503 ? "refused" : "unknown",
        (): Attempt["outcome"] => "unknown",
      );
      attempts.push({ name, outcome });
    }
  };
  const acknowledged = (): number => attempts.filter(({ outcome }) => outcome === "acknowledged").length;
  const clients = Array.from({ length: 8 }, (_, number) => client(number));

  const [observer] = agents as [AgentProcess];
  await observer.until("200 writes are acknowledged", () => Promise.resolve(acknowledged() >= 200));
  killed = await leaderOf(agents);
  await killed.stop("SIGKILL");
  const atKill = acknowledged();
  const survivor = agents.find((agent) => agent !== killed) as AgentProcess;
  await survivor.until("200 more are acknowledged without it", () =>
    Promise.resolve(acknowledged() >= atKill + 200),
  );
  stop.abort();
  await Promise.all(clients);

  await killed.start();
  const seen = await Promise.all(
    agents.map(async (agent) => {
      let names: string[] = [];
      await agent.until("reads linearizably", async () => {
        const response = await agent.get("/api/v1/zone?consistency=linearizable");
        if (response.status !== 200) return false;
        names = (response.json.data as { name: string }[]).map(({ name }) => name);
        return true;
      });
      return names;
    }),
  );
  for (const names of seen) {
    const stored = new Set(names);
    const lost = attempts.filter(({ name, outcome }) => outcome === "acknowledged" && !stored.has(name));
    expect(lost).toEqual([]);
    expect(stored.size).toBe(names.length);
  }
  expect(seen[1]).toEqual(seen[0]);
  expect(seen[2]).toEqual(seen[0]);
  // A write rejected with 503 must never have been applied.
  const all = new Set(seen[0]);
  expect(attempts.filter(({ name, outcome }) => outcome === "refused" && all.has(name))).toEqual([]);
});

test("a leader without followers acknowledges nothing, and its uncommitted entries are discarded", async () => {
  const agents = await fleet.startCluster(3);
  const leader = await leaderOf(agents);
  const followers = agents.filter((agent) => agent !== leader) as [AgentProcess, AgentProcess];
  await Promise.all(followers.map((agent) => agent.stop("SIGKILL")));
  const names = Array.from({ length: 20 }, (_, i) => `alone ${i}`);
  const responses = await Promise.all(names.map((name) => leader.post("/api/v1/zone", { name })));
  expect(responses.map(({ status }) => status).filter((status) => status < 500)).toEqual([]);
  await leader.stop("SIGKILL");

  await Promise.all(followers.map((agent) => agent.start()));
  const [next] = followers;
  await untilWritten(next, "after");
  await leader.start();
  for (const agent of agents) {
    await agent.until("has what the majority has", async () => {
      const response = await agent.get("/api/v1/zone?consistency=linearizable");
      if (response.status !== 200) return false;
      expect((response.json.data as { name: string }[]).map(({ name }) => name)).toEqual(["after"]);
      return true;
    });
  }
});

test("an agent killed while joining can retry, and does not block other joins", async () => {
  const [first] = (await fleet.startCluster(1)) as [AgentProcess];
  const joiner = await fleet.add();
  const other = await fleet.add();
  await Promise.all([joiner.start(), other.start()]);

  // Kill the joining agent progressively later. After each restart it reloads its state and can retry.
  for (const afterMs of [0, 5, 15, 30, 60, 120]) {
    if ((await joiner.bootstrapState()) === "completed") break;
    await joiner.join([first]);
    await new Promise((resolve) => setTimeout(resolve, afterMs));
    await joiner.stop("SIGKILL");
    await joiner.start();
    const state = await joiner.bootstrapState();
    expect(["idle", "error", "completed"]).toContain(state);
    if (state === "error") {
      const { json } = await joiner.get("/v1/bootstrap");
      expect(json.bootstrap_status.error_code).toBe("internal_error");
      expect(json.bootstrap_status.error_details.message).toMatch(/restart/i);
    }
  }
  expect((await other.join([first])).status).toBe(200);
  await other.untilState("completed");
  if ((await joiner.bootstrapState()) !== "completed") {
    expect((await joiner.join([first])).status).toBe(200);
    await joiner.untilState("completed");
  }
  const agents = [first, joiner, other];
  await untilVoters(agents, 3);
  const members = (await first.get("/muster/v1/members")).json.members as { uid: number }[];
  expect(members.map(({ uid }) => uid).toSorted((a, b) => a - b)).toEqual([1, 2, 3]);
});

test("three hosts join concurrently during writes", async () => {
  const [first] = (await fleet.startCluster(1)) as [AgentProcess];
  const others = await Promise.all([fleet.add(), fleet.add(), fleet.add()]);
  await Promise.all(others.map((agent) => agent.start()));
  const writes = Promise.all(
    Array.from({ length: 50 }, (_, i) => first.post("/api/v1/zone", { name: `during ${i}` })),
  );
  await Promise.all(others.map((agent) => agent.join([first])));
  await Promise.all(others.map((agent) => agent.untilState("completed")));
  for (const response of await writes) expect(response.status).toBe(200);
  await untilVoters([first, ...others], 3);
  for (const agent of others) {
    // Retry, because the new voters may be in the middle of a leadership change.
    await agent.until("reads linearizably", async () => {
      const response = await agent.get("/api/v1/zone?consistency=linearizable");
      if (response.status !== 200) return false;
      expect(response.json.data).toHaveLength(50);
      return true;
    });
  }
});

test("a paused leader is replaced, and does not report stale data as current after resuming", async () => {
  const agents = await fleet.startCluster(3);
  for (let round = 0; round < 5; round += 1) {
    const stopped = await leaderOf(agents);
    const writer = agents.find((agent) => agent !== stopped) as AgentProcess;
    stopped.signal("SIGSTOP");
    await untilWritten(writer, `zone ${round}`);
    // Send concurrent reads, so that some are served between the messages queued during the pause.
    const reads = Array.from({ length: 20 }, () => stopped.get("/api/v1/zone"));
    stopped.signal("SIGCONT");
    const linearizable = stopped.until("reads the new zone linearizably", async () => {
      const { status, text } = await stopped.get("/api/v1/zone?consistency=linearizable");
      if (status !== 200) return false;
      expect(text).toContain(`zone ${round}`);
      return true;
    });
    const [responses] = await Promise.all([Promise.all(reads), linearizable]);
    const fresh = responses.filter(({ headers }) => headers["x-muster-age-ms"] === "0");
    for (const { text } of fresh) expect(text).toContain(`zone ${round}`);
    await untilVoters(agents, 3);
  }
});
