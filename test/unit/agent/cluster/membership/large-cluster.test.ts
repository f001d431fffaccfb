import { beforeEach, describe, expect, test } from "vitest";

import { Agents } from "./membership-fixture.ts";

// Verifies that membership guarantees also hold in a large cluster, where each agent is linked to only a few peers.

const IDS = Array.from({ length: 60 }, (_, i) => `peer-${i}`);
const VOTERS = IDS.slice(0, 5);
const [KILLED = "", MOVED = ""] = IDS.slice(-2);

let agents: Agents;
beforeEach(async () => {
  agents = new Agents();
  for (const id of IDS) agents.start(id);
  agents.replicas(IDS, VOTERS);
  await agents.clock.advance(12_000);
});

function linksOf(id: string): readonly string[] {
  return agents.get(id).transport.connected();
}

test("non-voters link to their neighbours and the voters; voters link to all members", () => {
  for (const id of IDS) {
    if (VOTERS.includes(id)) expect(linksOf(id)).toHaveLength(IDS.length - 1);
    else expect(linksOf(id).length).toBeLessThanOrEqual(15);
  }
});

test("every agent sees every member as alive and recently seen", async () => {
  await agents.clock.advance(30_000);
  for (const { driver } of agents.all.values()) {
    for (const id of IDS) {
      expect(driver.view(id).liveness).toBe("alive");
      expect(driver.view(id).lastSeenMsAgo).toBeLessThan(12_000);
    }
  }
});

test("a host report reaches all members with few redundant digests", async () => {
  let digestCount = 0;
  agents.mesh.filter = ({ name }) => {
    if (name === "facts.digest") digestCount += 1;
    return true;
  };
  agents.publish(MOVED, "6.1.0");
  await agents.clock.advance(3000);
  agents.mesh.filter = null;
  expect(agents.allHold(MOVED, "6.1.0")).toBe(true);
  // Each agent has ten neighbours, and each pair of neighbours needs only one digest.
  expect(digestCount).toBeLessThan(IDS.length * 7);
});

describe("a killed member", () => {
  beforeEach(async () => {
    agents.kill(KILLED);
    await agents.clock.advance(6000);
  });

  test("is the only member marked dead by all agents", () => {
    expect(new Set(agents.liveness(KILLED))).toEqual(new Set(["dead"]));
    for (const id of IDS) if (id !== KILLED) expect(new Set(agents.liveness(id))).toEqual(new Set(["alive"]));
  });

  test("is marked alive by all agents after a restart", async () => {
    agents.start(KILLED, 2);
    agents.get(KILLED).driver.replicas(
      IDS.map((peer) => ({ peer, name: peer })),
      VOTERS,
    );
    await agents.clock.advance(6000);
    expect(new Set(agents.liveness(KILLED))).toEqual(new Set(["alive"]));
  });
});

test("a joining member is not marked dead before it has the member list", async () => {
  const id = "peer-60";
  const { driver } = agents.start(id);
  driver.replicas([], VOTERS);
  const all = [...IDS, id].map((peer) => ({ peer, name: peer }));
  for (const [other, agent] of agents.all) if (other !== id) agent.driver.replicas(all, VOTERS);
  const seen = new Set<string>();
  for (let s = 0; s < 9; s += 1) {
    await agents.clock.advance(1000);
    for (const other of IDS) seen.add(agents.get(other).driver.view(id).liveness);
  }
  expect(agents.get(VOTERS[0] ?? "").transport.connected()).toContain(id);
  expect([...seen]).toEqual(["unknown"]);
  driver.replicas(all, VOTERS);
  await agents.clock.advance(3000);
  expect(new Set(agents.liveness(id))).toEqual(new Set(["alive"]));
});

test("an agent that reaches none of its neighbours eventually tries all members", async () => {
  const [lone = ""] = IDS.slice(-3);
  const others = IDS.filter((id) => id !== lone);
  const { transport } = agents.get(lone);
  const [nonNeighbour = ""] = others.filter((id) => !linksOf(lone).includes(id));
  agents.mesh.cut([lone], others);
  await agents.clock.advance(5000);
  agents.mesh.heal([lone], [nonNeighbour]);
  expect(transport.connected()).toEqual([]);
  await agents.clock.advance(75_000);
  expect(transport.connected()).toEqual([nonNeighbour]);
});
