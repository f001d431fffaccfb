import { describe, expect, test } from "vitest";

import { AppError } from "#shared/errors/app-error.ts";

import { RegistryCluster } from "./registry-cluster-fixture.ts";

const zoneNames = (replicas: RegistryCluster, n: number): string[] =>
  [...replicas.host(n).replica.state.zones.values()].map(({ name }) => name);

const statesMatch = (replicas: RegistryCluster): boolean => new Set(replicas.registries()).size === 1;

describe("cluster formation", () => {
  test("a new single-node cluster accepts writes immediately", async () => {
    const replicas = new RegistryCluster();
    const host = await replicas.createCluster();
    expect(host.replica.status()).toMatchObject({ role: "leader", quorum: true, missing: [], ageMs: 0 });
    const { result } = await replicas.createZone(host, "first");
    expect(result).toEqual({ ok: true, value: expect.objectContaining({ id: 1 }) });
  });

  test("outside a cluster the registry is empty and operations fail with not_in_cluster", async () => {
    const replicas = await RegistryCluster.form(1);
    const { replica } = replicas.host(1);
    await replicas.wait(replica.forget());
    expect(replica.state.members.size).toBe(0);
    expect(replica.status()).toMatchObject({ leader: null, quorum: false });
    const kind = { kind: "not_in_cluster" };
    await expect(replica.submit({ type: "zone.create", name: "x" }, { by: "admin" })).rejects.toMatchObject(
      kind,
    );
    await expect(replica.readBarrier({ timeoutMs: 10 })).rejects.toMatchObject(kind);
    await expect(replica.waitForIndex(1, { timeoutMs: 10 })).rejects.toMatchObject(kind);
  });

  test("two members have one voter, three have three, four have three, five have five", async () => {
    const replicas = await RegistryCluster.form(2);
    expect(replicas.votersOf(replicas.host(1))).toEqual(["peer-1"]);
    await replicas.join();
    await replicas.settled();
    expect(replicas.votersOf(replicas.host(2))).toEqual(["peer-1", "peer-2", "peer-3"]);
    await replicas.join();
    await replicas.settled();
    expect(replicas.votersOf(replicas.host(4))).toHaveLength(3);
    expect(replicas.host(4).replica.status().role).toBe("learner");
    await replicas.join();
    await replicas.settled();
    expect(replicas.votersOf(replicas.host(5))).toHaveLength(5);
    expect(statesMatch(replicas)).toBe(true);
  });
});

describe("writing", () => {
  test("a write via leader, follower or learner is applied locally before it returns", async () => {
    const replicas = await RegistryCluster.form(4);
    for (const host of replicas.hosts) {
      const { index, result } = await replicas.createZone(host, `by-${host.n}`);
      expect(result.ok).toBe(true);
      expect(host.replica.state.index).toBeGreaterThanOrEqual(index);
      expect(zoneNames(replicas, host.n)).toContain(`by-${host.n}`);
    }
    await replicas.settled();
    expect(statesMatch(replicas)).toBe(true);
  });

  test("a rejected command returns a result instead of throwing", async () => {
    const replicas = await RegistryCluster.form(1);
    await replicas.createZone(replicas.host(1), "a");
    const { result } = await replicas.createZone(replicas.host(1), "a");
    expect(result).toMatchObject({ ok: false, refusal: { kind: "zone_exists" } });
  });

  test("concurrent writes share disk syncs", async () => {
    const replicas = await RegistryCluster.form(1);
    const { disk, replica } = replicas.host(1);
    const before = disk.syncs;
    const all = Array.from({ length: 200 }, (_, i) =>
      replica.submit({ type: "zone.create", name: `z${i}` }, { by: "admin" }),
    );
    await replicas.wait(Promise.all(all));
    expect(replica.state.zones.size).toBe(200);
    expect(disk.syncs - before).toBeLessThan(5);
  });

  test("an idempotency key replays the same command's result and rejects a different command", async () => {
    const replicas = await RegistryCluster.form(3);
    const first = await replicas.createZone(replicas.host(2), "a", { key: "k" });
    const again = await replicas.createZone(replicas.host(3), "a", { key: "k" });
    expect(again).toEqual(first);
    await expect(replicas.createZone(replicas.host(1), "b", { key: "k" })).rejects.toMatchObject({
      kind: "idempotency_key_reused",
    });
  });

  test("every agent emits each change once, with its index", async () => {
    const replicas = await RegistryCluster.form(4);
    const seen = replicas.hosts.map(({ replica }) => {
      const ids: string[] = [];
      replica.onChange((changes) => {
        for (const { topic, index } of changes) ids.push(`${topic}@${index}`);
      });
      return ids;
    });
    const { index } = await replicas.createZone(replicas.host(3), "a");
    await replicas.settled();
    for (const ids of seen) expect(ids).toEqual([`zones@${index}`]);
  });
});

describe("agent failures", () => {
  test("writes continue after the leader dies, and it catches up on restart", async () => {
    const replicas = await RegistryCluster.form(3);
    const old = replicas.leader;
    if (old === null) throw new Error("no leader");
    await replicas.createZone(old, "before");
    await replicas.kill(old);
    const other = replicas.anyUp();
    expect((await replicas.createZone(other, "after")).result.ok).toBe(true);
    await replicas.restart(old);
    await replicas.settled();
    expect(zoneNames(replicas, old.n)).toEqual(["before", "after"]);
    expect(statesMatch(replicas)).toBe(true);
  });

  test("a write in flight when the leader dies is applied once", async () => {
    const replicas = await RegistryCluster.form(3);
    const old = replicas.leader;
    if (old === null) throw new Error("no leader");
    const writer = replicas.anyUp(old);
    // The leader commits, but neither its response nor the commit index reaches the writer.
    let lost = 0;
    replicas.mesh.filter = ({ from, to, name }) => {
      const mute = from === old.peer && to === writer.peer && (name === "answer" || name === "raft");
      if (mute) lost += 1;
      return !mute;
    };
    const writing = writer.replica.submit({ type: "zone.create", name: "once" }, { by: "admin" });
    await replicas.clock.until(() => old.replica.state.zones.size === 1);
    expect(lost).toBeGreaterThan(0);
    await replicas.kill(old);
    replicas.mesh.filter = null;
    const { result } = await replicas.wait(writing);
    expect(result.ok).toBe(true);
    await replicas.settled();
    expect(zoneNames(replicas, writer.n)).toEqual(["once"]);
  });

  test("a write that the leader accepted but never replicated is resent to the next leader", async () => {
    const replicas = await RegistryCluster.form(3);
    const old = replicas.leader;
    if (old === null) throw new Error("no leader");
    const writer = replicas.anyUp(old);
    let taken = false;
    replicas.mesh.filter = ({ from, body }) => {
      if (from !== old.peer || typeof body !== "object" || body === null) return true;
      if ("ok" in body) taken = true;
      return !("type" in body) || body["type"] !== "append";
    };
    const writing = writer.replica.submit({ type: "zone.create", name: "again" }, { by: "admin" });
    await replicas.clock.until(() => taken);
    await replicas.kill(old);
    replicas.mesh.filter = null;
    expect((await replicas.wait(writing)).result.ok).toBe(true);
    await replicas.restart(old);
    await replicas.settled();
    expect(zoneNames(replicas, old.n)).toEqual(["again"]);
  });

  test("without quorum, stale reads continue and writes fail listing the missing voters", async () => {
    const replicas = await RegistryCluster.form(3);
    const [one, ...others] = [replicas.host(2), replicas.host(1), replicas.host(3)];
    await replicas.createZone(one, "kept");
    for (const host of others) await replicas.kill(host);
    const error = await replicas
      .createZone(one, "lost", { timeoutMs: 3000 })
      .catch((reason: unknown) => reason);
    expect(error).toBeInstanceOf(AppError);
    expect(error).toMatchObject({ kind: expect.stringMatching(/quorum_lost|outcome_unknown/) });
    await replicas.clock.advance(5000);
    const status = one.replica.status();
    expect(status).toMatchObject({ leader: null, quorum: false, missing: ["peer-1", "peer-3"] });
    expect(status.ageMs).toBeGreaterThan(5000);
    expect(zoneNames(replicas, 2)).toEqual(["kept"]);
    await expect(replicas.createZone(one, "lost", { timeoutMs: 500 })).rejects.toMatchObject({
      kind: "quorum_lost",
      facts: { missing: ["peer-1", "peer-3"] },
    });
    await expect(replicas.wait(one.replica.readBarrier({ timeoutMs: 500 }))).rejects.toMatchObject({
      kind: "quorum_lost",
    });
    for (const host of others) await replicas.restart(host);
    await replicas.settled();
    expect((await replicas.createZone(one, "again")).result.ok).toBe(true);
  });

  test("a write aborted while there is no leader fails immediately and is never applied", async () => {
    const replicas = await RegistryCluster.form(3);
    const [one, ...others] = [replicas.host(2), replicas.host(1), replicas.host(3)];
    for (const host of others) await replicas.kill(host);
    await replicas.clock.advance(5000);
    const caller = new AbortController();
    const command = { type: "zone.create", name: "given up" } as const;
    const write = one.replica.submit(command, { by: "admin", timeoutMs: 60_000, signal: caller.signal });
    await replicas.clock.advance(500);
    const reason = new Error("hung up");
    caller.abort(reason);
    await expect(replicas.wait(write, 200)).rejects.toBe(reason);
    for (const host of others) await replicas.restart(host);
    await replicas.createZone(one, "made");
    expect(zoneNames(replicas, 2)).toEqual(["made"]);
  });

  test("a write aborted before it is proposed is never applied", async () => {
    const replicas = await RegistryCluster.form(1);
    const { replica } = replicas.host(1);
    const caller = new AbortController();
    const command = { type: "zone.create", name: "given up" } as const;
    const write = replica.submit(command, { by: "admin", signal: caller.signal });
    const reason = new Error("hung up");
    caller.abort(reason);
    await expect(replicas.wait(write)).rejects.toBe(reason);
    expect(zoneNames(replicas, 1)).toEqual([]);
  });

  test.each([
    ["the idempotency key for a retry", { key: "mine" }, "retry it with Idempotency-Key mine"],
    ["what to do without a key", {}, "check whether it took effect before you retry"],
  ])("an unacknowledged write fails with outcome_unknown, stating %s", async (_what, options, advice) => {
    const replicas = await RegistryCluster.form(3);
    const { leader } = replicas;
    if (leader === null) throw new Error("no leader");
    const writer = replicas.anyUp(leader);
    replicas.mesh.filter = ({ name }) => name !== "answer" && name !== "raft";
    await expect(replicas.createZone(writer, "maybe", { ...options, timeoutMs: 800 })).rejects.toMatchObject({
      kind: "outcome_unknown",
      facts: { key: null, ...options },
      message: expect.stringContaining(advice) as string,
    });
  });

  test("the cluster recovers automatically after all nodes lose power", async () => {
    const replicas = await RegistryCluster.form(3);
    await replicas.createZone(replicas.host(3), "kept");
    for (const host of replicas.hosts) await replicas.kill(host);
    for (const host of replicas.hosts) await replicas.restart(host);
    await replicas.settled();
    expect(statesMatch(replicas)).toBe(true);
    expect((await replicas.createZone(replicas.host(2), "next")).result.ok).toBe(true);
    expect(zoneNames(replicas, 2)).toEqual(["kept", "next"]);
  });

  test("non-voters pull from followers, and from the leader only as a last resort", async () => {
    const replicas = await RegistryCluster.form(16);
    const pulls = new Map<string, number>();
    replicas.mesh.filter = ({ to, name }) => {
      if (name === "registry.pull") pulls.set(to, (pulls.get(to) ?? 0) + 1);
      return true;
    };
    const leader = replicas.leader?.peer ?? "";
    const followers = replicas.votersOf(replicas.host(1)).filter((peer) => peer !== leader);
    await replicas.clock.advance(3000); // Drain the pulls that started before the leader was known.
    pulls.clear();
    for (let n = 1; n <= 20; n += 1) await replicas.createZone(replicas.host(1), `z${n}`);
    expect(pulls.get(leader) ?? 0).toBe(0);
    expect([...pulls.keys()].every((peer) => followers.includes(peer))).toBe(true);
    expect(pulls.size).toBeGreaterThan(1);

    const learner = replicas.hosts.find(({ replica }) => replica.status().role === "learner");
    if (learner === undefined) throw new Error("there is no learner");
    replicas.mesh.cut(
      [learner.peer],
      replicas.hosts.map(({ peer }) => peer).filter((peer) => peer !== leader && peer !== learner.peer),
    );
    const { index } = await replicas.createZone(replicas.host(1), "only the leader is there");
    await replicas.clock.until(() => learner.replica.status().applied >= index);
  });

  test("a non-voter finds the leader right after a restart", async () => {
    const replicas = await RegistryCluster.form(4);
    await replicas.settled();
    const learner = replicas.host(4);
    await replicas.kill(learner);
    await replicas.restart(learner);
    await replicas.clock.until(() => learner.replica.status().quorum, 200);
    expect(learner.replica.status().leader).toBe(replicas.leader?.peer);
  });

  test("a dead voter is replaced after the grace period and returns as a learner", async () => {
    const replicas = await RegistryCluster.form(4, { deadVoterMs: 3000 });
    const voters = replicas.votersOf(replicas.host(1));
    const dead = replicas.hosts.find(({ peer }) => voters.includes(peer) && peer !== replicas.leader?.peer);
    if (dead === undefined) throw new Error("no follower");
    await replicas.kill(dead);
    await replicas.clock.until(
      () => replicas.leader?.replica.status().config.voters.includes("peer-4") === true,
    );
    await replicas.settled();
    expect(replicas.votersOf(replicas.anyUp())).not.toContain(dead.peer);
    await replicas.restart(dead);
    await replicas.settled();
    expect(dead.replica.status().role).toBe("learner");
    expect(statesMatch(replicas)).toBe(true);
  });

  test("a leader demoted while offline discards its uncommitted entries", async () => {
    const replicas = await RegistryCluster.form(4, { deadVoterMs: 3000 });
    const old = replicas.leader;
    if (old === null) throw new Error("no leader");
    const others = replicas.hosts.filter((host) => host !== old).map(({ peer }) => peer);
    replicas.mesh.cut([old.peer], others);
    const lost = old.replica.submit({ type: "zone.create", name: "lost" }, { by: "admin" });
    const lastSaved = old.disk.durable.entries.at(-1)?.index ?? 0;
    await replicas.clock.until(() => (old.disk.durable.entries.at(-1)?.index ?? 0) > lastSaved);
    const killed = replicas.kill(old);
    await expect(replicas.wait(lost)).rejects.toMatchObject({ kind: "outcome_unknown" });
    await killed;
    replicas.mesh.heal();
    await replicas.clock.until(
      () => replicas.leader?.replica.status().config.voters.includes(old.peer) === false,
    );
    await replicas.createZone(replicas.anyUp(), "kept");
    await replicas.restart(old);
    await replicas.settled();
    expect(old.replica.status().role).toBe("learner");
    expect(zoneNames(replicas, old.n)).toEqual(["kept"]);
    expect(statesMatch(replicas)).toBe(true);
  });

  test("a disk failure halts only its own agent, which still serves stale reads", async () => {
    const replicas = await RegistryCluster.form(3);
    const follower = replicas.hosts.find(({ peer }) => peer !== replicas.leader?.peer);
    if (follower === undefined) throw new Error("no follower");
    await replicas.createZone(follower, "kept");
    follower.disk.broken = new Error("EIO: i/o error");
    expect((await replicas.createZone(replicas.anyUp(follower), "more")).result.ok).toBe(true);
    await replicas.clock.until(() => follower.replica.status().halted !== null);
    expect(follower.replica.status()).toMatchObject({ leader: null, quorum: false });
    expect(follower.replica.status().halted).toContain("EIO");
    expect(zoneNames(replicas, follower.n)).toEqual(["kept"]);
    await expect(replicas.createZone(follower, "never")).rejects.toMatchObject({ kind: "quorum_lost" });
  });

  test("a leader whose disk breaks is replaced", async () => {
    const replicas = await RegistryCluster.form(3);
    const { leader } = replicas;
    if (leader === null) throw new Error("no leader");
    leader.disk.broken = new Error("EIO: i/o error");
    const writing = leader.replica.submit({ type: "zone.create", name: "a" }, { by: "admin" });
    await expect(replicas.wait(writing)).rejects.toMatchObject({ kind: "outcome_unknown" });
    const other = replicas.anyUp(leader);
    expect((await replicas.createZone(other, "b")).result.ok).toBe(true);
  });
});

describe("leadership handover", () => {
  test("the leader hands over before it stops", async () => {
    const replicas = await RegistryCluster.form(3);
    const { leader } = replicas;
    if (leader === null) throw new Error("no leader");
    await replicas.wait(leader.replica.transferLeadership(2000), 1000);
    await replicas.clock.until(() => replicas.leader !== null && replicas.leader !== leader, 500);
  });

  test("a drained leader hands over, keeps its vote, and cannot be made the leader", async () => {
    const replicas = await RegistryCluster.form(3);
    const { leader } = replicas;
    if (leader === null) throw new Error("no leader");
    const { peer } = leader;
    const flags = { promote: true, leads: false, candidate: true, answers: true };
    await replicas.wait(
      leader.replica.submit({ type: "member.assign_role", peer, role: "drained", ...flags }, { by: "admin" }),
    );
    await replicas.clock.until(() => replicas.leader !== null && replicas.leader !== leader, 5000);
    await replicas.settled();
    expect(replicas.votersOf(leader)).toHaveLength(3);
    await expect(replicas.wait(leader.replica.lead(peer))).rejects.toThrow("the host is out of service");
  });

  test("a sole voter returns without waiting", async () => {
    const replicas = await RegistryCluster.form(1);
    await replicas.wait(replicas.host(1).replica.transferLeadership(5000), 100);
  });
});

test("a stopped node keeps its last state until forget is called", async () => {
  const replicas = await RegistryCluster.form(1);
  const { replica } = replicas.host(1);
  await replicas.createZone(replicas.host(1), "kept");
  const { index } = replica.state;
  await replicas.wait(replica.stop());
  expect([replica.state.index, replica.state.zones.size]).toEqual([index, 1]);
  expect(replica.status()).toMatchObject({ leader: null, quorum: false });
  await replicas.wait(replica.forget());
  expect([replica.state.index, replica.state.cluster]).toEqual([0, null]);
});
