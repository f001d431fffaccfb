import { beforeEach, describe, expect, test } from "vitest";

import { CopyHolder, HOLDER } from "./copy-holder.ts";
import type { CopyReply } from "#agent/bootstrap/protocol/copy-messages.ts";
import { unpackCopy, ZSTD } from "#agent/bootstrap/protocol/copy-packing.ts";
import { askForCopy, proveToHolder, pullPiece } from "#agent/bootstrap/recovery/copy-client.ts";
import type { StrangerChannel } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { applyEntry } from "#shared/registry/reduce.ts";
import type { User } from "#shared/registry/records/user.ts";
import { scram } from "#test/unit/agent/bootstrap/fake-host.ts";
import { addressesOf } from "#test/unit/agent/bootstrap/fake-strangers.ts";
import { history, PASSWORD } from "#test/unit/agent/bootstrap/lost-cluster.ts";

const ASKER = "12D3KooWAsker";
const ADMIN = { username: "admin", password: PASSWORD };
const NEVER = new AbortController().signal;
/** The failure returned for a wrong password proof. */
const DENIED = { code: "access_denied", details: { message: new AppError("access_denied", {}).message } };

let holder: CopyHolder;

beforeEach(async () => {
  holder = await CopyHolder.start();
});

const open = (): Promise<StrangerChannel> =>
  holder.strangers.transportOf(ASKER, []).openJoin(addressesOf(HOLDER), NEVER);

async function asked(): Promise<{ channel: StrangerChannel; reply: CopyReply }> {
  const channel = await open();
  return { channel, reply: await askForCopy(channel, NEVER) };
}

async function proven(credentials = ADMIN): Promise<StrangerChannel> {
  const { channel, reply } = await asked();
  await proveToHolder({ scram, self: ASKER }, channel, { credentials, reply }, NEVER);
  return channel;
}

describe("an unauthenticated client", () => {
  test("gets the cluster id and leader status without a disk read", async () => {
    const { reply } = await asked();
    expect(reply).toEqual({
      cluster_id: "c1",
      incarnation: 1,
      leader: false,
      recovering: false,
      age_ms: null,
    });
    expect(holder.reads).toBe(0);
  });

  test("cannot proceed if the cluster has a leader", async () => {
    holder.registry.quorum = true;
    const { channel, reply } = await asked();
    expect(reply.leader).toBe(true);
    await expect(
      proveToHolder({ scram, self: ASKER }, channel, { credentials: ADMIN, reply }, NEVER),
    ).rejects.toMatchObject({ kind: "peer_unreachable" });
  });

  test("is refused by a host in no cluster", async () => {
    holder.isMember = false;
    await expect(asked()).rejects.toMatchObject({ failure: { code: "connect_error" } });
  });

  test("with another version of the protocol is refused", async () => {
    const channel = await open();
    await channel.send({ v: 2, ask: "copy" });
    await expect(channel.receive({ timeoutMs: 1000 })).resolves.toMatchObject({
      refused: { code: "node_config_mismatch" },
    });
  });

  test("causes at most one disk read per minute, whatever the username", async () => {
    for (let i = 0; i < 5; i += 1) {
      await expect(proven({ username: `user-${i}`, password: "wrong" })).rejects.toThrow();
    }
    expect(holder.reads).toBe(1);
    await holder.clock.advance(60_000);
    await expect(proven({ username: "another", password: "wrong" })).rejects.toThrow();
    expect(holder.reads).toBe(2);
  });
});

describe("authentication", () => {
  test("gives access to the complete copy", async () => {
    const channel = await proven();
    const { data, ...piece } = await pullPiece(channel, 0, NEVER);
    const packed = Buffer.from(data, "base64");
    expect(packed).toHaveLength(piece.packed_bytes);
    const state = await unpackCopy({ ...piece, packed }, ZSTD, holder.clock);
    expect(state.index).toBe(holder.copy.state.index);
    expect(state.users.get("admin")).toEqual(holder.copy.state.users.get("admin"));
  });

  test("is required before fetching a chunk", async () => {
    const { channel } = await asked();
    await expect(pullPiece(channel, 0, NEVER)).rejects.toThrow();
    const second = await asked();
    await second.channel.send({ username: "admin", client_nonce: "AAAA" });
    await second.channel.receive({ timeoutMs: 1000 }); // Skip the SCRAM challenge.
    await expect(pullPiece(second.channel, 0, NEVER)).rejects.toThrow();
  });

  test("rereads the store to include new entries", async () => {
    await proven();
    const state = emptyState();
    for (const entry of await history((more) => void more.must({ type: "zone.create", name: "z" })))
      applyEntry(state, entry);
    holder.copy = { ...holder.copy, state };
    const { channel, reply } = await asked();
    const head = await proveToHolder({ scram, self: ASKER }, channel, { credentials: ADMIN, reply }, NEVER);
    expect(head.index).toBe(state.index);
  });

  test("fails if the cluster has regained a leader", async () => {
    const { channel, reply } = await asked();
    holder.registry.quorum = true;
    await expect(
      proveToHolder({ scram, self: ASKER }, channel, { credentials: ADMIN, reply }, NEVER),
    ).rejects.toThrow("has a leader again");
  });

  test("fails for a non-administrator", async () => {
    const admin = holder.copy.state.users.get("admin") as User;
    holder.copy.state.users.set("viewer", { ...admin, uid: 2, name: "viewer", role: "viewer" });
    await expect(proven({ ...ADMIN, username: "viewer" })).rejects.toThrow("only an administrator");
    await expect(proven({ username: "viewer", password: "wrong" })).rejects.toThrow(
      "refused the credentials",
    );
  });

  test("is throttled after repeated failures but accepts the right password", async () => {
    for (let i = 0; i < 10; i += 1) {
      expect(holder.guesses.slows({ name: `peer ${ASKER}`, free: 10 })).toBe(false);
      await expect(proven({ ...ADMIN, password: `guess ${i}` })).rejects.toMatchObject({ failure: DENIED });
    }
    expect(holder.guesses.slows({ name: `peer ${ASKER}`, free: 10 })).toBe(true);
    await proven();
  });

  test("is aborted if the server reports two different cluster ids", async () => {
    holder.strangers.meddle = ({ count, body }) =>
      count === 1 ? { ...(body as object), cluster_id: "another" } : body;
    await expect(proven()).rejects.toMatchObject({ kind: "peer_refused" });
  });

  test("fails through a man in the middle because the proof binds the peer ids", async () => {
    // The attacker opens a second channel and relays every message.
    const middle = "12D3KooWMiddle";
    holder.strangers.transportOf(middle, []).onJoin(async (victim) => {
      const channel = await holder.strangers.transportOf(middle, []).openJoin(addressesOf(HOLDER), NEVER);
      for (let i = 0; i < 3; i += 1) {
        await channel.send(await victim.receive({ timeoutMs: 1000 }));
        await victim.send(await channel.receive({ timeoutMs: 1000 }));
      }
    });
    const channel = await holder.strangers.transportOf(ASKER, []).openJoin(addressesOf(middle), NEVER);
    const reply = await askForCopy(channel, NEVER);
    await expect(
      proveToHolder({ scram, self: ASKER }, channel, { credentials: ADMIN, reply }, NEVER),
    ).rejects.toMatchObject({ failure: { code: "access_denied" } });
  });

  test("does not allow reading past the end of the copy", async () => {
    const channel = await proven();
    await expect(pullPiece(channel, 10_000_000, NEVER)).rejects.toMatchObject({
      failure: { code: "internal_error" },
    });
  });
});
