import { randomBytes } from "node:crypto";
import { beforeEach, describe, expect, test, vi } from "vitest";

import { CopyServerFixture, HOLDER } from "./copy-server-fixture.ts";
import { receiveResponse } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import { CopyGrant, type CopyReply } from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import { unpackCopy, ZSTD } from "#agent/cluster/bootstrap/protocol/registry-copy-compression.ts";
import {
  queryCopyStatus,
  authenticateForCopy,
} from "#agent/cluster/bootstrap/recovery/registry-copy-client.ts";
import { joinChunks } from "#agent/lib/files/read-chunks.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { User } from "#shared/registry/records/user.ts";
import { scram } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { addressesOf } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import { buildClusterLog, PASSWORD } from "#test/unit/agent/cluster/bootstrap/recovery-fixture.ts";
import * as level6 from "#agent/cluster/bootstrap/recovery/level-6/registry-copy-chunks.ts";

const CLIENT = "12D3KooWAsker";
const ADMIN = { username: "admin", password: PASSWORD };
const NEVER = new AbortController().signal;
/** The failure returned for a wrong password proof. */
const DENIED = { code: "access_denied", details: { message: new AppError("access_denied", {}).message } };

let holder: CopyServerFixture;

beforeEach(async () => {
  holder = await CopyServerFixture.start();
});

const open = (): Promise<NonMemberChannel> =>
  holder.joinNetwork.transportOf(CLIENT, []).openJoin(addressesOf(HOLDER), NEVER);

async function queryServer(): Promise<{ channel: NonMemberChannel; reply: CopyReply }> {
  const channel = await open();
  return { channel, reply: await queryCopyStatus(channel, NEVER) };
}

async function authenticatedChannel(credentials = ADMIN): Promise<NonMemberChannel> {
  const { channel, reply } = await queryServer();
  await authenticateForCopy({ scram, self: CLIENT }, channel, { credentials, reply }, NEVER);
  return channel;
}

async function pull(channel: NonMemberChannel): Promise<CopyGrant> {
  await channel.send({ stream: true });
  return receiveResponse(channel, CopyGrant, NEVER);
}

describe("an unauthenticated client", () => {
  test("gets the cluster id and leader status without a disk read", async () => {
    const { reply } = await queryServer();
    expect(reply).toEqual({
      cluster_id: "c1",
      incarnation: 1,
      leader: false,
      recovering: false,
      age_ms: null,
    });
    expect(holder.diskReads).toBe(0);
  });

  test("cannot proceed if the cluster has a leader", async () => {
    holder.registry.quorum = true;
    const { channel, reply } = await queryServer();
    expect(reply.leader).toBe(true);
    await expect(
      authenticateForCopy({ scram, self: CLIENT }, channel, { credentials: ADMIN, reply }, NEVER),
    ).rejects.toMatchObject({ kind: "peer_unreachable" });
  });

  test("is refused by a host in no cluster", async () => {
    holder.isMember = false;
    await expect(queryServer()).rejects.toMatchObject({ failure: { code: "connect_error" } });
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
      await expect(authenticatedChannel({ username: `user-${i}`, password: "wrong" })).rejects.toThrow();
    }
    expect(holder.diskReads).toBe(1);
    await holder.clock.advance(60_000);
    await expect(authenticatedChannel({ username: "another", password: "wrong" })).rejects.toThrow();
    expect(holder.diskReads).toBe(2);
  });
});

describe("authentication", () => {
  test("gives access to the complete copy", async () => {
    const channel = await authenticatedChannel();
    const grant = await pull(channel);
    const content = holder.joinNetwork.streams.read(HOLDER, grant.ticket, { stallMs: 1000, signal: NEVER });
    const packed = await joinChunks(content, Infinity);
    const state = await unpackCopy({ ...grant, packed }, ZSTD, holder.clock);
    expect(state.index).toBe(holder.copy.state.index);
    expect(state.users.get("admin")).toEqual(holder.copy.state.users.get("admin"));
  });

  test("is required before a stream is granted", async () => {
    const { channel } = await queryServer();
    await expect(pull(channel)).rejects.toThrow();
    const second = await queryServer();
    await second.channel.send({ username: "admin", client_nonce: "AAAA" });
    await second.channel.receive({ timeoutMs: 1000 }); // Skip the SCRAM challenge.
    await expect(pull(second.channel)).rejects.toThrow();
  });

  test("rereads the store to include new entries", async () => {
    await authenticatedChannel();
    const state = emptyState();
    for (const entry of await buildClusterLog((more) => void more.must({ type: "zone.create", name: "z" })))
      applyEntry(state, entry);
    holder.copy = { ...holder.copy, state };
    const { channel, reply } = await queryServer();
    const head = await authenticateForCopy(
      { scram, self: CLIENT },
      channel,
      { credentials: ADMIN, reply },
      NEVER,
    );
    expect(head.index).toBe(state.index);
  });

  test("fails if the cluster has regained a leader", async () => {
    const { channel, reply } = await queryServer();
    holder.registry.quorum = true;
    await expect(
      authenticateForCopy({ scram, self: CLIENT }, channel, { credentials: ADMIN, reply }, NEVER),
    ).rejects.toThrow("has a leader again");
  });

  test("fails for a non-administrator", async () => {
    const admin = holder.copy.state.users.get("admin") as User;
    holder.copy.state.users.set("viewer", { ...admin, uid: 2, name: "viewer", role: "viewer" });
    await expect(authenticatedChannel({ ...ADMIN, username: "viewer" })).rejects.toThrow(
      "only an administrator",
    );
    await expect(authenticatedChannel({ username: "viewer", password: "wrong" })).rejects.toThrow(
      "refused the credentials",
    );
  });

  test("is throttled after repeated failures but accepts the right password", async () => {
    for (let i = 0; i < 10; i += 1) {
      expect(holder.guesses.isThrottled({ name: `peer ${CLIENT}`, free: 10 })).toBe(false);
      await expect(authenticatedChannel({ ...ADMIN, password: `guess ${i}` })).rejects.toMatchObject({
        failure: DENIED,
      });
    }
    expect(holder.guesses.isThrottled({ name: `peer ${CLIENT}`, free: 10 })).toBe(true);
    await authenticatedChannel();
  });

  test("is aborted if the server reports two different cluster ids", async () => {
    holder.joinNetwork.intercept = ({ count, body }) =>
      count === 1 ? { ...(body as object), cluster_id: "another" } : body;
    await expect(authenticatedChannel()).rejects.toMatchObject({ kind: "peer_refused" });
  });

  test("fails through a man in the middle because the proof binds the peer ids", async () => {
    // The attacker opens a second channel and relays every message.
    const middle = "12D3KooWMiddle";
    holder.joinNetwork.transportOf(middle, []).onJoin(async (victim) => {
      const channel = await holder.joinNetwork.transportOf(middle, []).openJoin(addressesOf(HOLDER), NEVER);
      for (let i = 0; i < 3; i += 1) {
        await channel.send(await victim.receive({ timeoutMs: 1000 }));
        await victim.send(await channel.receive({ timeoutMs: 1000 }));
      }
    });
    const channel = await holder.joinNetwork.transportOf(CLIENT, []).openJoin(addressesOf(middle), NEVER);
    const reply = await queryCopyStatus(channel, NEVER);
    await expect(
      authenticateForCopy({ scram, self: CLIENT }, channel, { credentials: ADMIN, reply }, NEVER),
    ).rejects.toMatchObject({ failure: { code: "access_denied" } });
  });
});

describe("the chunks of 0.6.0", () => {
  async function pullFirst(channel: NonMemberChannel, offset = 0) {
    await channel.send({ offset });
    return receiveResponse(channel, level6.Chunk, NEVER);
  }

  test("end with the copy", async () => {
    await expect(pullFirst(await authenticatedChannel(), 10_000_000)).rejects.toMatchObject({
      failure: { code: "internal_error" },
    });
  });

  test("resume on a new channel", async () => {
    const entries = await buildClusterLog((log) => {
      for (let i = 0; i < 1500; i += 1)
        log.must({ type: "zone.create", name: randomBytes(90).toString("base64") });
    });
    holder.copy = { ...holder.copy, state: emptyState() };
    for (const entry of entries) applyEntry(holder.copy.state, entry);
    const channel = await authenticatedChannel();
    const first = await pullFirst(channel);
    await channel[Symbol.asyncDispose]();

    const reconnect = vi.fn<() => Promise<NonMemberChannel>>(authenticatedChannel);
    const packed = await joinChunks(level6.pullChunks(first, { channel, reconnect }, NEVER), Infinity);
    expect(reconnect).toHaveBeenCalledOnce();
    const state = await unpackCopy({ ...first, packed }, ZSTD, holder.clock);
    expect(state.zones).toEqual(holder.copy.state.zones);
  });
});
