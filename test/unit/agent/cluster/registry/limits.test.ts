import { expect, test } from "vitest";

import { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { Message } from "#shared/cluster/consensus/raft-messages.ts";
import type { Consensus } from "#shared/cluster/consensus/raft-interface.ts";
import {
  COMMAND_BYTES_MAX,
  CONSENSUS_INBOX_MAX,
  PENDING_COMMANDS_MAX,
  PULL_WAIT_MS_MAX,
  PULLS_WAITING_MAX,
} from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";

import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { openMemoryStores, MemoryDisk } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

import { RegistryCluster, type Host } from "./registry-cluster-fixture.ts";

// Verifies that each registry limit is enforced and that completed work frees its capacity.

test("limits one user to half of an agent's pending commands", async () => {
  const replicas = await RegistryCluster.form(2);
  const follower = replicas.anyUp(replicas.leader ?? undefined);
  const submit = (n: number, by = "admin"): Promise<unknown> =>
    follower.replica.submit({ type: "zone.create", name: `z${n}` }, { by, timeoutMs: 1000 });
  replicas.mesh.cut(["peer-1"], ["peer-2"]);
  const waiting = Promise.allSettled(Array.from({ length: PENDING_COMMANDS_MAX / 2 }, (_, n) => submit(n)));
  await expect(submit(-1)).rejects.toMatchObject({ kind: "overloaded" });
  const other = expect(submit(-2, "bob")).rejects.toMatchObject({ kind: "quorum_lost" });
  for (const { status } of await replicas.wait(waiting)) expect(status).toBe("rejected");
  await other;

  replicas.mesh.heal();
  await replicas.settled();
  expect((await replicas.createZone(follower, "afterwards")).result.ok).toBe(true);
});

test("rejects an oversized command", async () => {
  const replicas = new RegistryCluster();
  const firstHost = await replicas.createCluster();
  const cfg = { filler: "x".repeat(COMMAND_BYTES_MAX) };
  const node = { type: "node.register", uuid: "u", zone_id: 1, uri: "h:1", cfg } as const;
  await expect(replicas.write(firstHost, node)).rejects.toMatchObject({
    kind: "too_large",
    facts: { limit_bytes: COMMAND_BYTES_MAX },
  });
});

test("rejects large commands while the registry is at its size limit", async () => {
  const replicas = await RegistryCluster.form(1, { fullBytes: 40_000 });
  const [firstHost] = replicas.hosts as [Host];
  const uuid = firstHost.replica.state.members.get(firstHost.peer)?.uuid ?? "";
  const node = { uuid, uri: "h:1", cfg: { filler: "x".repeat(30_000) } };
  const write = async (command: Command): Promise<boolean> =>
    (await replicas.write(firstHost, command)).result.ok;
  await replicas.createZone(firstHost, "zone");
  expect(await write({ type: "node.register", zone_id: 1, ...node })).toBe(true);
  // Rewriting the same record does not grow the registry, whose size is measured by snapshots.
  for (let i = 0; i < 4; i += 1) {
    expect(await write({ type: "node.update", ...node })).toBe(true);
    await replicas.clock.advance(1000);
  }
  expect(await write({ type: "node.update", uuid, cfg: { filler: "x".repeat(60_000) } })).toBe(true);
  await replicas.clock.advance(1000);
  const full = { kind: "limit_reached", facts: { limit: 224 } };
  await expect(write({ type: "node.update", ...node })).rejects.toMatchObject(full);

  expect(await write({ type: "node.unregister", uuid })).toBe(true);
  await replicas.clock.advance(61_000);
  expect((await replicas.createZone(firstHost, "small")).result.ok).toBe(true);
  await replicas.clock.advance(1000);
  expect(await write({ type: "node.register", zone_id: 1, ...node })).toBe(true);
});

test("limits the number of waiting log pulls", async () => {
  const replicas = new RegistryCluster();
  const firstHost = await replicas.createCluster();
  const puller = replicas.mesh.join("peer-2");
  const pull = (waitMs: number): Promise<unknown> => {
    const from = firstHost.replica.status().commit + 1;
    return puller.request(
      firstHost.peer,
      "control",
      RPC.pull.method,
      { from, waitMs },
      { timeoutMs: 60_000 },
    );
  };
  const waiting = Promise.all(Array.from({ length: PULLS_WAITING_MAX }, () => pull(PULL_WAIT_MS_MAX)));
  await expect(replicas.wait(pull(PULL_WAIT_MS_MAX))).rejects.toMatchObject({ kind: "overloaded" });
  await replicas.createZone(firstHost, "news");
  expect(await replicas.wait(waiting)).toHaveLength(PULLS_WAITING_MAX);
  expect(await replicas.wait(pull(100))).toMatchObject({ entries: [] });
});

test("limits the number of queued consensus messages", async () => {
  const taken: Message[] = [];
  const core: Pick<Consensus, "step" | "hasReady" | "status" | "idleTicks"> = {
    step: (message) => void taken.push(message),
    hasReady: () => false,
    status: () => ({}) as ReturnType<Consensus["status"]>,
    idleTicks: () => 0,
  };
  const turns = { ended: (): void => undefined };
  const loop = new ConsensusLoop(
    {
      core: core as Consensus,
      machine: { apply: () => undefined, halt: () => undefined, halted: null },
      store: openMemoryStores(new MemoryDisk()).log,
      transport: { send: () => true },
      clock: new FakeClock(),
      log: new RecordingLog(),
      install: () => Promise.resolve(),
      onReads: () => undefined,
      onTurn: () => turns.ended(),
    },
    { hardState: { term: 1, vote: null, commit: 0 } },
  );
  const nextTurn = (): Promise<void> => new Promise((resolve) => (turns.ended = resolve));
  const deliver = (round: number): void =>
    loop.step({ type: "heartbeat_answer", from: "b", to: "a", term: 1, round });
  for (let round = 0; round <= CONSENSUS_INBOX_MAX; round += 1) deliver(round);
  await nextTurn();
  expect(taken).toHaveLength(CONSENSUS_INBOX_MAX);
  deliver(-1);
  await nextTurn();
  expect(taken).toHaveLength(CONSENSUS_INBOX_MAX + 1);
  await loop.stop();
});
