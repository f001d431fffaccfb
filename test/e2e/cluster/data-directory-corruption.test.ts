import { cp, open, readdir, readFile, rename, rm, unlink, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, afterEach, beforeAll, expect, test } from "vitest";

import {
  skewedClockEnv,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

// Tests a member whose data directory was corrupted while it was stopped. It must not start with a different identity
// or without writes it acknowledged; it exits with a one-sentence error.

let fleet: TestFleet;
let agent: AgentProcess;
let intactCopy: string;
let peer: string;

beforeAll(async () => {
  fleet = await TestFleet.create({ env: skewedClockEnv() });
  [agent] = (await fleet.startCluster(1)) as [AgentProcess];
  for (let i = 1; i <= 20; i += 1) {
    expect((await agent.post("/api/v1/zone", { name: `zone ${i}` })).status).toBe(200);
  }
  peer = ((await agent.get("/muster/v1/members")).json.members as { peer: string }[])[0]?.peer ?? "";
  expect(peer).toMatch(/^12D3KooW/);
  await agent.stop("SIGKILL");
  intactCopy = join(fleet.root, "whole");
  await cp(agent.dir, intactCopy, { recursive: true, filter: (path) => !path.endsWith(".sock") });
});

afterEach(() => agent.stop("SIGKILL"));

afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
});

async function restore(): Promise<void> {
  await rm(agent.dir, { recursive: true });
  await cp(intactCopy, agent.dir, { recursive: true });
}

const key = (): string => join(agent.dir, "peer-key.json");
const store = (name: string): string => join(agent.dir, "store", name);

test.each([
  ["without its key", () => unlink(key()), () => `missing, but this data directory belongs to peer ${peer}`],
  [
    "with another agent's key",
    async () => {
      const otherAgent = await fleet.add();
      await otherAgent.start();
      await otherAgent.stop();
      await rename(join(otherAgent.dir, "peer-key.json"), key());
    },
    () => `but this data directory belongs to peer ${peer}`,
  ],
  [
    "with a corrupt key file",
    () => writeFile(key(), "garbage"),
    () => "or move the whole data directory away and join the cluster again",
  ],
  ["without CURRENT", () => unlink(store("CURRENT")), () => "is missing its CURRENT file"],
  [
    "whose database is older than its journal",
    async () => {
      await agent.start();
      await agent.stop("SIGKILL");
      await rm(store(""), { recursive: true });
      await cp(join(intactCopy, "store"), store(""), { recursive: true });
    },
    () => "lost writes that were on disk",
  ],
  ["without its journal", () => unlink(join(agent.dir, "store.journal")), () => "store.journal is missing"],
])("a member %s refuses to start and prints a one-sentence error", async (_what, corrupt, sentence) => {
  await restore();
  await corrupt();
  const before = agent.output.length;
  await expect(agent.start()).rejects.toThrow("ended at start");
  const output = agent.output.slice(before);
  expect(output).toContain(sentence());
  expect(output).not.toMatch(/^ +at /m); // The output has no stack trace.
});

test("a flipped byte in the store's log file is repaired from the journal", async () => {
  await restore();
  const name = (await readdir(store(""))).find((file) => file.endsWith(".log")) ?? "";
  const bytes = await readFile(store(name));
  const last = bytes.length - 1;
  bytes[last] = (bytes[last] ?? 0) ^ 1;
  await writeFile(store(name), bytes);
  await agent.start();
  await untilVoters([agent], 1);
  expect((await agent.get("/api/v1/zone/20")).json.data).toEqual([{ id: 20, name: "zone 20" }]);
});

test("a byte flipped at runtime halts consensus with recovery advice, while reads continue", async () => {
  await restore();
  await agent.start();
  await untilVoters([agent], 1);
  expect((await agent.post("/api/v1/zone", { name: "zone 21" })).status).toBe(200);
  const status = async (): Promise<{ halted: string | null; role: string }> =>
    (await agent.get("/muster/v1/status")).json.registry as { halted: string | null; role: string };
  expect((await status()).halted).toBeNull();
  const name = (await readdir(store(""))).find((file) => file.endsWith(".log")) ?? "";
  const file = await open(store(name), "r+");
  try {
    // Write a different value each time, because the first scrub takes what it reads as the baseline.
    let value = 0;
    await agent.until("damage is found", async () => {
      agent.signal("SIGUSR2"); // Advances the clock to the next scrub.
      await file.write(Buffer.from([(value += 1) & 255]), 0, 1, 100);
      return (await status()).halted !== null;
    });
  } finally {
    await file.close();
  }
  expect((await status()).halted).toMatch(
    /file \d+\.log of the registry store has changed.*join it to the cluster again/,
  );
  expect((await agent.get("/api/v1/zone/21")).json.data).toEqual([{ id: 21, name: "zone 21" }]);
  expect((await agent.post("/api/v1/zone", { name: "refused" })).status).toBe(503);
});

test("a member starts with its data once the intact directory is restored", async () => {
  await restore();
  await agent.start();
  await untilVoters([agent], 1);
  expect((await agent.get("/api/v1/zone/20")).json.data).toEqual([{ id: 20, name: "zone 20" }]);
});
