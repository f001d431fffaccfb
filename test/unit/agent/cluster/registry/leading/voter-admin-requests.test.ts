import { describe, expect, test } from "vitest";

import { AdminRequests } from "#agent/cluster/registry/leading/voter-admin-requests.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import {
  RegistryCluster,
  followerOf,
  leaderOf,
  type Host,
} from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

const configure = (replicas: RegistryCluster, settings: { readonly candidate_pool_size: number }) =>
  replicas.write(replicas.anyUp(), { type: "cluster.configure", ...settings });

describe("leadership transfer", () => {
  test("to a named voter succeeds through a follower, a learner or the leader", async () => {
    const replicas = await RegistryCluster.form(4);
    for (const requester of replicas.hosts) {
      const to = followerOf(replicas);
      await expect(replicas.wait(requester.replica.lead(to.peer))).resolves.toBe(to.peer);
      await replicas.clock.until(() => replicas.leader === to);
    }
    expect((await replicas.createZone(replicas.host(4), "written")).result.ok).toBe(true);
  });

  test("picks a voter if none is named, and accepts the current leader as target", async () => {
    const replicas = await RegistryCluster.form(3);
    const old = leaderOf(replicas);
    const newLeader = await replicas.wait(replicas.host(1).replica.lead(null));
    expect(newLeader).not.toBe(old.peer);
    await replicas.settled();
    await expect(replicas.wait(replicas.host(1).replica.lead(newLeader))).resolves.toBe(newLeader);
  });

  test.each([
    ["a non-voter", (replicas: RegistryCluster) => replicas.host(4), "the host is not a voter"],
    [
      "a dead voter",
      async (replicas: RegistryCluster) => {
        const dead = followerOf(replicas);
        await replicas.kill(dead);
        await replicas.clock.advance(2500);
        return dead;
      },
      "the host is not responding",
    ],
  ])("to %s is refused", async (_what, choose, reason) => {
    const replicas = await RegistryCluster.form(4);
    const to = await choose(replicas);
    const before = leaderOf(replicas);
    await expect(replicas.wait(replicas.anyUp(before).replica.lead(to.peer))).rejects.toMatchObject({
      kind: "change_refused",
      facts: { reason: expect.stringContaining(reason) as unknown },
    });
    expect(replicas.leader).toBe(before);
  });

  test("is refused in a single-member cluster", async () => {
    const replicas = await RegistryCluster.form(1);
    await expect(replicas.wait(replicas.host(1).replica.lead(null))).rejects.toMatchObject({
      kind: "change_refused",
      facts: { reason: "no other voter is responding" },
    });
  });

  test("fails with quorum_lost within seconds if there is no leader", async () => {
    const replicas = await RegistryCluster.form(3);
    const [one, ...others] = replicas.hosts as [Host, ...Host[]];
    for (const other of others) await replicas.kill(other);
    await replicas.clock.advance(5000);
    await expect(replicas.wait(one.replica.lead(null), 10_000)).rejects.toMatchObject({
      kind: "quorum_lost",
    });
  });
});

test("waits for the link to the leader to come up", async () => {
  const clock = new FakeClock();
  const linkedMs = clock.monotonicMs() + 1500;
  const requests = new AdminRequests({
    clock,
    transport: {
      self: "peer-1",
      request: async () => {
        if (clock.monotonicMs() < linkedMs) throw new AppError("peer_unreachable", { peer: "peer-2" });
        return { leader: "peer-2" };
      },
    },
    leadership: () => ({ leader: "peer-2", term: 1 }),
    missing: () => [],
    ...({} as Pick<
      ConstructorParameters<typeof AdminRequests>[0],
      "transfer" | "voterReconciler" | "controllers"
    >),
  });
  let led: string | null = null;
  void requests.lead(null).then((leader) => (led = leader));
  await clock.until(() => led === "peer-2", 2000);
});

test("a leadership transfer returns only once the local agent sees the new leader", async () => {
  const clock = new FakeClock();
  const leaderKnownMs = clock.monotonicMs() + 500;
  const leadership = () => ({ leader: clock.monotonicMs() < leaderKnownMs ? "peer-2" : "peer-3", term: 1 });
  const requests = new AdminRequests({
    clock,
    transport: { self: "peer-1", request: async () => ({ leader: "peer-3" }) },
    leadership,
    missing: () => [],
    ...({} as Pick<
      ConstructorParameters<typeof AdminRequests>[0],
      "transfer" | "voterReconciler" | "controllers"
    >),
  });
  let known: string | null = null;
  void requests.lead(null).then(() => (known = leadership().leader));
  await clock.until(() => known !== null, 2000);
  expect(known).toBe("peer-3");
});

describe("demoting a voter", () => {
  test("replaces it with a caught-up standby and does not re-promote it immediately", async () => {
    const replicas = await RegistryCluster.form(4);
    const demoted = followerOf(replicas);
    await replicas.wait(replicas.host(4).replica.revokeVote(demoted.peer));
    // The demoted member sees the change promptly, although the leader no longer replicates to it.
    await replicas.clock.until(() => !replicas.votersOf(demoted).includes(demoted.peer), 1000);
    await replicas.clock.until(() => demoted.replica.status().config.outgoing.length === 0, 1000);
    const voters = replicas.votersOf(leaderOf(replicas));
    expect(voters).toHaveLength(3);
    expect(voters).not.toContain(demoted.peer);
    await replicas.clock.advance(10_000);
    expect(replicas.votersOf(leaderOf(replicas))).toEqual(voters);
  });

  test("is undone after 30 s if the member does not leave", async () => {
    const replicas = await RegistryCluster.form(3);
    await replicas.wait(replicas.host(1).replica.revokeVote(followerOf(replicas).peer));
    await replicas.clock.advance(20_000);
    expect(replicas.votersOf(leaderOf(replicas))).toHaveLength(1);
    await replicas.clock.until(() => replicas.votersOf(leaderOf(replicas)).length === 3, 20_000);
  });

  test("moves leadership if it is the leader", async () => {
    const replicas = await RegistryCluster.form(3);
    const old = leaderOf(replicas);
    await replicas.wait(old.replica.revokeVote(old.peer));
    await replicas.clock.until(() => replicas.leader !== null && replicas.leader !== old);
    expect(replicas.votersOf(leaderOf(replicas))).not.toContain(old.peer);
    expect((await replicas.createZone(old, "still a member")).result.ok).toBe(true);
  });

  test("makes the other member voter and leader if it is the only voter", async () => {
    const replicas = await RegistryCluster.form(2);
    await replicas.wait(replicas.host(1).replica.revokeVote("peer-1"));
    await replicas.clock.until(() => replicas.leader === replicas.host(2));
    expect(replicas.votersOf(replicas.host(2))).toEqual(["peer-2"]);
  });

  test("succeeds if it is dead", async () => {
    const replicas = await RegistryCluster.form(3);
    const dead = followerOf(replicas);
    await replicas.kill(dead);
    await replicas.wait(replicas.anyUp().replica.revokeVote(dead.peer));
    expect(replicas.votersOf(leaderOf(replicas))).toEqual([leaderOf(replicas).peer]);
  });

  test("is refused for the last member", async () => {
    const replicas = await RegistryCluster.form(1);
    await expect(replicas.wait(replicas.host(1).replica.revokeVote("peer-1"))).rejects.toMatchObject({
      kind: "change_refused",
      facts: { reason: "no other member is eligible to replace it as a voter" },
    });
    expect((await replicas.createZone(replicas.host(1), "as before")).result.ok).toBe(true);
  });
});

describe("candidate_pool_size", () => {
  test("limits the number of voters and demotes excess voters", async () => {
    const replicas = await RegistryCluster.form(5);
    await configure(replicas, { candidate_pool_size: 4 });
    await replicas.clock.until(() => replicas.votersOf(leaderOf(replicas)).length === 3);
    await configure(replicas, { candidate_pool_size: 1 });
    await replicas.clock.until(() => replicas.votersOf(leaderOf(replicas)).length === 1);
    expect((await replicas.createZone(replicas.host(5), "written")).result.ok).toBe(true);
    await configure(replicas, { candidate_pool_size: 10 });
    await replicas.clock.until(() => replicas.votersOf(leaderOf(replicas)).length === 5);
  });
});
