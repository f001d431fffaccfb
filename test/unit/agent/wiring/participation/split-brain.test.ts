import { beforeEach, describe, expect, test } from "vitest";

import { makeMember } from "#test/support/registry-log.ts";

import { BY, ClusterHarness, zonesOf, type Agent } from "./cluster-harness.ts";

let harness: ClusterHarness;
beforeEach(() => {
  harness = new ClusterHarness();
});

const peersOf = (agents: readonly Agent[]): string[] => agents.map(({ peer }) => peer);
const statesOf = (agents: readonly Agent[]): string[] => agents.map(({ bootstrap }) => bootstrap.state.name);
const nameOf = ({ n }: Agent): string => makeMember(n).name;
const reasonOf = ({ bootstrap: { state } }: Agent): string =>
  state.name === "idle" ? (state.reason ?? "") : state.name;

/** Splits three voters: partitions and recovers the third, then writes to both sides. */
async function splitInTwo() {
  const [first, second, third] = (await harness.startVoters(3)) as [Agent, Agent, Agent];
  const originalSide = [first, second];
  harness.mesh.cut([third.peer], peersOf(originalSide));
  await harness.recover(third);
  await harness.write(third, "after");
  await harness.clock.advance(1000);
  await harness.clock.until(() => originalSide.some(({ replica }) => replica.status().role === "leader"));
  await harness.write(first, "kept");
  return { first, second, third, living: originalSide };
}

/** Heals the partition and waits until every agent has detected the split. */
async function healAndDetectSplit(agents: readonly Agent[]): Promise<void> {
  harness.mesh.heal();
  await harness.clock.until(() => agents.every(({ split }) => split.current !== null));
}

describe("a live cluster split from a recovered incarnation", () => {
  test("keeps running, and both sides report the split while connected", async () => {
    const { first, second, third, living: originalSide } = await splitInTwo();
    const all = [...originalSide, third];
    await healAndDetectSplit(all);
    expect(originalSide.map(({ split }) => split.current)).toEqual(
      originalSide.map(() => expect.objectContaining({ incarnation: 2, peer: third.peer })),
    );
    expect(third.split.current).toMatchObject({ incarnation: 1 });
    for (const { log } of all) expect(log.matching("the cluster is split")).toHaveLength(1);

    await harness.clock.advance(300_000);
    expect(statesOf(all)).toEqual(["completed", "completed", "completed"]);
    expect(all.filter(({ split }) => split.current === null)).toEqual([]);
    await harness.write(second, "goes on");
    expect(zonesOf(second)).toEqual(["before", "kept", "goes on"]);
    await harness.write(third, "as well");
    expect(zonesOf(third)).toEqual(["before", "after", "as well"]);

    harness.mesh.cut([third.peer], peersOf(originalSide));
    await harness.clock.until(() => all.every(({ split }) => split.current === null), 300_000);
    expect(statesOf(all)).toEqual(["completed", "completed", "completed"]);
    await harness.write(first, "still");
  });

  test("is reported to hosts that joined after the split", async () => {
    const { third, living: originalSide } = await splitInTwo();
    const newcomer = harness.agent(4);
    await harness.wait(third.replica.submit({ type: "member.add", member: makeMember(4) }, BY));
    const { identity } = third.cluster;
    if (identity === null) throw new Error("it has recovered the cluster");
    await harness.wait(newcomer.cluster.follow({ ...identity, uid: 4 }));
    await healAndDetectSplit([...originalSide, third, newcomer]);
    expect(newcomer.split.current).toEqual(third.split.current);
  });

  test("yields on all hosts at an operator's request and reports its divergent records", async () => {
    const { first, second, third, living: originalSide } = await splitInTwo();
    await healAndDetectSplit([...originalSide, third]);
    const { to, hosts, notReached } = await harness.wait(second.departure.yieldIncarnation());
    await harness.clock.until(() => first.bootstrap.state.name === "idle");
    expect([to, notReached]).toEqual([2, []]);
    expect(hosts.map(({ host }) => host)).toEqual([nameOf(second), nameOf(first)]);
    for (const { backup, onlyHere } of hosts) {
      expect(onlyHere?.records).toContain("zones/kept");
      expect(onlyHere?.records).not.toContain("zones/before");
      const holder = originalSide.find(({ backups }) => backups.files.has(backup));
      expect(holder).toBeDefined();
    }
    for (const { backups, n, ...agent } of originalSide) {
      const [saved] = [...backups.files.values()].map(({ state }) => state.zones.size);
      expect(saved).toBe(2);
      expect(reasonOf({ backups, n, ...agent })).toMatch(
        new RegExp(
          `recovered without this host \\(incarnation 2\\); .*uid to ${n}\\).*entries that the cluster lacks .*/backups/1`,
        ),
      );
      expect(agent.disk.durable.cluster).toBeNull();
    }
    await harness.write(third, "lives on");
    expect(zonesOf(third)).toEqual(["before", "after", "lives on"]);

    // The surviving side must refuse to yield, even if it still reports the split.
    await expect(harness.wait(third.departure.yieldIncarnation())).rejects.toMatchObject({
      kind: "change_refused",
    });
    expect(third.bootstrap.state.name).toBe("completed");
  });

  test("keeps running when the recovered side yields", async () => {
    const { first, second, third, living: originalSide } = await splitInTwo();
    await healAndDetectSplit([...originalSide, third]);
    const { to, hosts } = await harness.wait(third.departure.yieldIncarnation());
    expect([to, hosts.length]).toEqual([1, 1]);
    expect(hosts[0]?.onlyHere).toMatchObject({ records: ["zones/after"], more: 0 });
    expect(reasonOf(third)).toMatch(/yielded to the original cluster \(incarnation 1\); .*uid to 3\)/);
    await harness.write(first, "lives on");
    expect(zonesOf(first)).toEqual(["before", "kept", "lives on"]);
    expect(second.bootstrap.state.name).toBe("completed");
  });

  test("keeps at least one side when both yield concurrently", async () => {
    const { first, third, living: originalSide } = await splitInTwo();
    await healAndDetectSplit([...originalSide, third]);
    const met = originalSide.find(({ peer }) => peer === third.split.current?.peer) ?? first;
    const both = await harness.wait(
      Promise.allSettled([met.departure.yieldIncarnation(), third.departure.yieldIncarnation()]),
    );
    expect(both.filter(({ status }) => status === "fulfilled").length).toBeLessThan(2);
    await harness.clock.advance(60_000);
    expect(statesOf([...originalSide, third])).toContain("completed");
  });

  test("does not yield on any host if the local backup fails", async () => {
    const { second, third, living: originalSide } = await splitInTwo();
    await healAndDetectSplit([...originalSide, third]);
    second.backups.broken = new Error("no room");
    await expect(harness.wait(second.departure.yieldIncarnation())).rejects.toThrow("no room");
    expect(statesOf(originalSide)).toEqual(["completed", "completed"]);
    await harness.write(second, "goes on");
  });

  test("keeps acknowledged writes if it is leaderless when the sides reconnect", async () => {
    const { first, second, third } = await splitInTwo();
    await harness.down(first);
    await harness.down(second);
    const again = await harness.up(second);
    await healAndDetectSplit([again, third]);
    await harness.clock.advance(120_000);
    expect(again.bootstrap.state.name).toBe("completed");
    expect(again.replica.status().leader).toBeNull();
    const { hosts, notReached } = await harness.wait(again.departure.yieldIncarnation());
    expect(hosts[0]?.onlyHere?.records).toContain("zones/kept");
    expect(notReached).toEqual([nameOf(first)]);
  });

  test("refuses to yield without a split", async () => {
    const [first] = (await harness.startVoters(1)) as [Agent];
    await expect(harness.wait(first.departure.yieldIncarnation())).rejects.toMatchObject({
      kind: "change_refused",
    });
    expect(first.bootstrap.state.name).toBe("completed");
  });
});

test("two independent recoveries detect each other, and one yields at an operator's request", async () => {
  const [first, second, lost] = (await harness.startVoters(3)) as [Agent, Agent, Agent];
  await harness.down(lost);
  harness.mesh.cut([first.peer], [second.peer]);
  await harness.clock.advance(10_000);
  for (const agent of [first, second]) {
    await harness.recover(agent);
    await harness.write(agent, `of ${agent.n}`);
  }
  await healAndDetectSplit([first, second]);
  await harness.clock.advance(60_000);
  expect(statesOf([first, second])).toEqual(["completed", "completed"]);
  const { hosts } = await harness.wait(second.departure.yieldIncarnation());
  expect(hosts[0]?.onlyHere).toMatchObject({ records: ["zones/of 2"] });
  expect(reasonOf(second)).toContain("yielded to another recovery of the same cluster (incarnation 2)");
  await harness.write(first, "lives on");
});

describe("a leftover member of a lost cluster", () => {
  test("yields automatically after a backup", async () => {
    const [lost, straggler, third] = (await harness.startVoters(3)) as [Agent, Agent, Agent];
    await harness.down(lost);
    harness.mesh.cut([third.peer], [straggler.peer]);
    await harness.clock.advance(10_000);
    await harness.recover(third);
    await harness.write(third, "after");
    harness.mesh.heal();
    await harness.clock.until(() => straggler.bootstrap.state.name === "idle");
    expect(reasonOf(straggler)).toMatch(/recovered without this host \(incarnation 2\); .*uid to 2\)/);
    expect(straggler.backups.files.size).toBe(1);
    expect(third.split.current).toBeNull();
    expect(third.replica.status()).toMatchObject({ role: "leader", config: { voters: [third.peer] } });
  });

  test("also yields after a restart", async () => {
    const [lost, straggler, third] = (await harness.startVoters(3)) as [Agent, Agent, Agent];
    await harness.down(lost);
    await harness.down(straggler);
    await harness.clock.advance(10_000);
    await harness.recover(third);
    const again = await harness.up(straggler);
    await harness.clock.until(() => again.bootstrap.state.name === "idle");
    expect(again.backups.files.size).toBe(1);
  });

  test("does not yield until its backup succeeds", async () => {
    const [lost, straggler, third] = (await harness.startVoters(3)) as [Agent, Agent, Agent];
    await harness.down(lost);
    harness.mesh.cut([third.peer], [straggler.peer]);
    await harness.clock.advance(10_000);
    await harness.recover(third);
    straggler.backups.broken = new Error("no room");
    harness.mesh.heal();
    await harness.clock.until(() => straggler.log.matching("cannot yield yet").length > 0);
    expect(straggler.bootstrap.state.name).toBe("completed");
    expect(straggler.disk.durable.cluster).not.toBeNull();
    straggler.backups.broken = null;
    await harness.clock.until(() => straggler.bootstrap.state.name === "idle");
  });
});

describe("a member of the earlier incarnation", () => {
  test("cannot affect the recovered cluster with in-flight messages", async () => {
    const [first, second, third] = (await harness.startVoters(3)) as [Agent, Agent, Agent];
    harness.mesh.latencyMs = 400; // Keeps old Raft messages in flight during the recovery.
    await harness.clock.advance(2000);
    harness.mesh.cut([third.peer], [first.peer, second.peer], { oneWay: true });
    const { term: before } = third.replica.status();
    await harness.recover(third);
    const { term } = third.replica.status();
    await harness.clock.advance(5000);
    expect(third.replica.status()).toMatchObject({ role: "leader", term });
    expect(term).toBeGreaterThan(before);
  });

  test("is unaffected by a recovery that failed to persist", async () => {
    const agents = (await harness.startVoters(3)) as [Agent, Agent, Agent];
    const [first, second, third] = agents;
    third.disk.broken = new Error("EIO");
    await expect(harness.recover(third)).rejects.toThrow("EIO");
    await harness.clock.advance(2000);
    expect(statesOf(agents)).toEqual(["completed", "completed", "completed"]);
    expect(third.cluster.identity?.incarnation).toBe(1);
    expect(harness.mesh.linked(third.peer, first.peer)).toBe(true);
    await harness.clock.until(() => second.replica.status().leader !== null);
    await harness.write(second, "as ever");
  });

  test("ignores a later incarnation claimed by a non-member", async () => {
    const agents = (await harness.startVoters(3)) as [Agent, Agent, Agent];
    const nonMember = harness.mesh.join("peer-9");
    nonMember.setCluster({ clusterId: "c1", incarnation: 7, lineage: "x" });
    await harness.clock.advance(2000);
    expect(statesOf(agents)).toEqual(["completed", "completed", "completed"]);
    expect(agents[0].split.current).toBeNull();
    await harness.wait(agents[0].replica.submit({ type: "zone.create", name: "as ever" }, BY));
  });
});
