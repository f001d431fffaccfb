import { describe, expect, test } from "vitest";

import { decodeMessage } from "#agent/cluster/registry/protocol/raft-message-codec.ts";

import { VERIFIER } from "#test/support/registry-log.ts";

import { RegistryCluster, followerOf, leaderOf } from "./registry-cluster-fixture.ts";

describe("durability before acknowledgement", () => {
  test("a follower acknowledges an append or grants a vote only after saving it", async () => {
    const replicas = await RegistryCluster.form(3);
    const follower = followerOf(replicas);
    const lastKnown = follower.replica.status().applied;
    let writing = false;
    let early = 0;
    let responses = 0;
    follower.disk.beforeWrite = async () => {
      writing = true;
      await replicas.clock.sleep(30);
      writing = false;
    };
    replicas.mesh.filter = ({ from, to, name, body }) => {
      const message = name === "raft" ? decodeMessage(from, to, body) : null;
      if (from !== follower.peer || message === null) return true;
      if (message.type === "append_answer" && message.ok && message.index > lastKnown) {
        responses += 1;
        const durable = follower.disk.durable.entries.at(-1)?.index ?? 0;
        if (writing || message.index > durable) early += 1;
      }
      if (message.type === "vote_answer" && message.granted) {
        responses += 1;
        if (follower.disk.durable.hardState.vote === null) early += 1;
      }
      return true;
    };
    await replicas.createZone(replicas.host(1), "a");
    await replicas.settled();
    const { leader } = replicas;
    if (leader === null) throw new Error("no leader");
    expect(responses).toBeGreaterThan(0);
    await replicas.kill(leader);
    await replicas.clock.until(() => replicas.leader !== null);
    expect(early).toBe(0);
  });

  test.each(["the leader", "a follower"])(
    "a user deletion via %s survives a power cut on that node and the leader, without quorum",
    async (via) => {
      const replicas = await RegistryCluster.form(3);
      const [leader, follower] = [leaderOf(replicas), followerOf(replicas)];
      const submitter = via === "the leader" ? leader : follower;
      await replicas.write(submitter, {
        type: "user.create",
        name: "eve",
        role: "admin",
        verifier: VERIFIER,
      });
      await replicas.settled();
      await replicas.write(submitter, { type: "user.delete", name: "eve" });
      const acknowledgingHosts = new Set([leader, submitter]);
      for (const host of replicas.hosts) await replicas.kill(host);
      for (const host of acknowledgingHosts) {
        await replicas.restart(host);
        await replicas.clock.until(() => host.replica.state.users.size > 0);
        expect([...host.replica.state.users.keys()]).toEqual(["admin@example.com"]);
        await replicas.kill(host);
      }
    },
  );

  test("a write acknowledged by a single-node cluster survives a power cut", async () => {
    const replicas = await RegistryCluster.form(1);
    const host = replicas.host(1);
    await replicas.createZone(host, "kept");
    await replicas.kill(host);
    await replicas.restart(host);
    await replicas.settled();
    expect(host.replica.state.zones.size).toBe(1);
  });
});

describe("commit notices", () => {
  /** Returns whether the promise resolves without advancing the virtual clock. */
  async function resolvesImmediately(promise: Promise<unknown>): Promise<boolean> {
    const turns = async (): Promise<false> => {
      for (let turn = 0; turn < 200; turn += 1) await new Promise((resolve) => setImmediate(resolve));
      return false;
    };
    return Promise.race([promise.then(() => true), turns()]);
  }

  test("are not delayed for a follower with a pending write or read barrier", async () => {
    const replicas = await RegistryCluster.form(3);
    const { replica } = followerOf(replicas);
    const command = { type: "zone.create", name: "through a follower" } as const;
    expect(await resolvesImmediately(replica.submit(command, { by: "admin" }))).toBe(true);
    await resolvesImmediately(
      replicas.leader?.replica.submit({ ...command, name: "at the leader" }, { by: "admin" }) ??
        Promise.reject(),
    );
    expect(replica.state.zones.size).toBe(1); // The follower has not received the second commit yet.
    expect(await resolvesImmediately(replica.readBarrier({ timeoutMs: 1000 }))).toBe(true);
    expect(replica.state.zones.size).toBe(2);
  });
});

describe("misbehaving peers", () => {
  test("rejects a command submitted in another agent's name", async () => {
    const replicas = await RegistryCluster.form(1);
    const forger = replicas.mesh.join("peer-9");
    const item = {
      v: 1,
      origin: "peer-1",
      session: 99,
      seq: 1,
      ack: 1,
      by: "admin",
      command: { type: "zone.create", name: "forged" },
    };
    const request = forger.request(
      "peer-1",
      "control",
      "registry.propose",
      { items: [item] },
      { timeoutMs: 1000 },
    );
    await expect(replicas.wait(request)).rejects.toMatchObject({ kind: "forbidden" });
    expect(replicas.host(1).replica.state.zones.size).toBe(0);
  });

  test("drops forged and malformed Raft messages and logs once", async () => {
    const replicas = await RegistryCluster.form(3);
    const victim = followerOf(replicas);
    const before = replicas.leader?.replica.status().term ?? 0;
    const forger = replicas.mesh.join("peer-9");
    const forged = {
      type: "heartbeat",
      from: "peer-1",
      to: victim.peer,
      term: before + 5,
      commit: 0,
      round: 0,
    };
    for (let i = 0; i < 5; i += 1) {
      forger.send(victim.peer, "control", "raft", forged);
      forger.send(victim.peer, "control", "raft", { type: "append", entries: "many" });
      forger.send(victim.peer, "control", "raft", null);
    }
    await replicas.clock.advance(500);
    expect(victim.replica.status().term).toBe(before);
    expect(victim.log.matching("dropped a malformed peer message")).toHaveLength(1);
  });

  test.each([
    ["registry.propose", { items: "none" }],
    ["registry.propose", { items: Array.from({ length: 1000 }, () => ({})) }],
    ["registry.pull", { from: 0, waitMs: 0 }],
    ["registry.pull", { from: 1, waitMs: 1e9 }],
    ["registry.read_index", {}],
    ["registry.snapshot", { index: -1, offset: 0 }],
  ] as const)("%s rejects a malformed request", async (method, body) => {
    const replicas = await RegistryCluster.form(1);
    const peer = replicas.mesh.join("peer-9");
    const request = peer.request("peer-1", "control", method, body, { timeoutMs: 1000 });
    await expect(replicas.wait(request)).rejects.toMatchObject({ kind: "bad_request" });
  });
});

describe("an entry with an unknown command", () => {
  test("halts the node with a reason and keeps its state readable", async () => {
    const replicas = await RegistryCluster.form(1);
    const host = replicas.host(1);
    await replicas.createZone(host, "kept");
    // Propose a command that only a newer version would write.
    const peer = replicas.mesh.join("peer-9");
    const command = { type: "moon.launch" };
    const item = { v: 1, origin: "peer-9", session: 1, seq: 1, ack: 1, by: "admin", command };
    await replicas.wait(
      peer.request("peer-1", "control", "registry.propose", { items: [item] }, { timeoutMs: 1000 }),
    );
    await replicas.clock.until(() => host.replica.status().halted !== null);
    expect(host.replica.status().halted).toContain("moon.launch");
    expect(host.replica.state.zones.size).toBe(1);
    await expect(replicas.createZone(host, "more")).rejects.toMatchObject({ kind: "quorum_lost" });
  });
});
