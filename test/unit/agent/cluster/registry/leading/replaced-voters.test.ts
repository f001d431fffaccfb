import { describe, expect, test } from "vitest";

import { makeMember } from "#test/support/registry-log.ts";
import {
  RegistryCluster,
  leaderOf,
  type Host,
} from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

/** Creates a cluster of `count` voters in which one follower is dead and marked as failed. */
async function clusterWithFailedVoter(
  count: number,
): Promise<{ readonly replicas: RegistryCluster; readonly lost: Host }> {
  const replicas = await RegistryCluster.form(count, { joiningMs: 20_000 });
  await replicas.write(replicas.anyUp(), { type: "cluster.configure", failed_after_ms: 5000 });
  const lost = replicas.hosts.find((host) => host !== replicas.leader);
  if (lost === undefined) throw new Error("there is one host only");
  await replicas.kill(lost);
  await replicas.clock.until(
    () => leaderOf(replicas).replica.state.members.get(lost.peer)?.failedAt !== null,
    30_000,
  );
  return { replicas, lost };
}

/** Waits until `host` is a voter and the cluster has settled. Returns the voters. */
async function waitUntilVoter(replicas: RegistryCluster, host: Host): Promise<readonly string[]> {
  await replicas.clock.until(() => replicas.votersOf(leaderOf(replicas)).includes(host.peer), 30_000);
  await replicas.settled();
  return replicas.votersOf(leaderOf(replicas));
}

/** Returns the number of voters in each configuration proposed by a leader. */
function proposedVoterCounts(replicas: RegistryCluster): number[] {
  return replicas.hosts.flatMap(({ log }) =>
    log
      .matching("changing the voter set")
      .map(({ fields }) => (fields as { voters: readonly string[] }).voters.length),
  );
}

describe("replacing a failed voter", () => {
  test.each([3, 5])("keeps %i voters throughout and promotes the replacement", async (count) => {
    const { replicas, lost } = await clusterWithFailedVoter(count);
    const before = proposedVoterCounts(replicas).length;
    const replacement = await replicas.join({ wantUid: lost.n, activates: false });
    await replicas.clock.advance(15_000);
    expect(leaderOf(replicas).replica.state.tombstones.has(lost.peer)).toBe(true);
    expect(replicas.votersOf(leaderOf(replicas))).toContain(lost.peer);

    await replicas.activate(replacement);
    const voters = await waitUntilVoter(replicas, replacement);
    expect(voters).toHaveLength(count);
    expect(voters).not.toContain(lost.peer);
    const since = proposedVoterCounts(replicas).slice(before);
    expect(new Set(since)).toEqual(new Set([count]));
    expect((await replicas.createZone(replacement, "written")).result.ok).toBe(true);
  });

  test("restores tolerance of another failure", async () => {
    const { replicas, lost } = await clusterWithFailedVoter(3);
    await waitUntilVoter(replicas, await replicas.join({ wantUid: lost.n }));
    await replicas.kill(leaderOf(replicas));
    await replicas.clock.until(() => replicas.leader !== null);
    expect((await replicas.createZone(replicas.anyUp(), "written")).result.ok).toBe(true);
  });
});

describe("an interrupted replacement join", () => {
  test("is marked as failed and holds the UID until the next replacement", async () => {
    const { replicas, lost } = await clusterWithFailedVoter(3);
    const broken = await replicas.join({ wantUid: lost.n, activates: false });
    await replicas.kill(broken);
    const members = () => leaderOf(replicas).replica.state.members;
    await replicas.clock.until(() => members().get(broken.peer)?.failedAt !== null, 30_000);
    expect(members().get(broken.peer)).toMatchObject({ uid: lost.n, status: "joining" });
    const { index } = leaderOf(replicas).replica.state;
    await replicas.clock.advance(60_000);
    expect(members().get(broken.peer)?.failedAt, "and stays so").not.toBeNull();
    expect(leaderOf(replicas).replica.state.index, "and is not marked again").toBe(index);
    expect(replicas.votersOf(leaderOf(replicas))).toContain(lost.peer);

    const replacement = await replicas.join({ wantUid: lost.n });
    expect(await waitUntilVoter(replicas, replacement)).toHaveLength(3);
    expect(new Set([...members().values()].map(({ uid }) => uid))).toEqual(new Set([1, 2, 3]));
  });

  test("does not remove an existing member that was rejoining", async () => {
    const replicas = await RegistryCluster.form(4, { joiningMs: 5000 });
    const host = replicas.host(4);
    await replicas.kill(host);
    await replicas.write(replicas.anyUp(), {
      type: "member.add",
      member: makeMember(4, { peer: host.peer }),
    });
    const member = () => leaderOf(replicas).replica.state.members.get(host.peer);
    await replicas.clock.until(() => member()?.failedAt !== null, 10_000);
    await replicas.clock.advance(20_000);
    expect(member()).toMatchObject({ uid: 4, status: "joining" });
  });
});
