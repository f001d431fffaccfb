import type { Connection } from "@libp2p/interface";
import { multiaddr } from "@multiformats/multiaddr";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { Lobby } from "#agent/mesh/lobby.ts";
import { JOIN_CONVERSATION_MS_MAX, JOIN_STRANGERS_MAX } from "#shared/lib/limits.ts";

let lobby: Lobby;
beforeEach(() => {
  vi.useFakeTimers();
  lobby = new Lobby();
});
afterEach(() => {
  lobby.close();
  vi.useRealTimers();
});

const [ONE, OTHER] = ["10.0.0.1", "10.0.0.2"];

/** Creates a fake incoming connection. The `aborted` spy records whether it was closed. */
function caller(address: string): {
  readonly connection: Connection;
  readonly aborted: ReturnType<typeof vi.fn>;
} {
  const aborted = vi.fn();
  const remoteAddr = multiaddr(`/ip4/${address}/tcp/40000`);
  return { connection: { abort: aborted, remoteAddr } as unknown as Connection, aborted };
}

function enter(stranger: boolean, address = ONE): ReturnType<typeof caller> {
  const one = caller(address);
  lobby.enter(one.connection, stranger);
  return one;
}

test("limits non-members at one address to half the slots, exempts members, and frees a slot once", () => {
  const strangers = Array.from({ length: JOIN_STRANGERS_MAX / 2 }, () => {
    expect(lobby.hasRoom(ONE)).toBe(true);
    return enter(true);
  });
  expect(strangers.length).toBeGreaterThan(100);
  expect(lobby.hasRoom(ONE)).toBe(false);
  expect(enter(true).aborted).toHaveBeenCalledTimes(1);
  // Non-members from a second site, also behind a single address, are still admitted.
  const others = Array.from({ length: 100 }, () => enter(true, OTHER));
  for (const { aborted } of others) expect(aborted).not.toHaveBeenCalled();
  for (const { connection } of others) lobby.leave(connection);

  const member = enter(false);
  expect(member.aborted).not.toHaveBeenCalled();
  lobby.leave(member.connection);
  expect(lobby.hasRoom(ONE)).toBe(false);

  const [first] = strangers;
  if (first === undefined) throw new Error("nobody came");
  lobby.leave(first.connection);
  lobby.leave(first.connection); // `leave` runs twice: when the connection becomes a link, and when it closes.
  expect(enter(true).aborted).not.toHaveBeenCalled();
  expect(lobby.hasRoom(ONE)).toBe(false);
  for (const { connection } of strangers) lobby.leave(connection);
  expect(lobby.hasRoom(ONE)).toBe(true);
});

test("times out idle connections and join exchanges separately, but never links", async () => {
  const [silent, joiner, member] = [enter(true), enter(true), enter(false)];
  lobby.leave(member.connection);
  await vi.advanceTimersByTimeAsync(4999);
  lobby.converse(joiner.connection);
  expect(silent.aborted).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(1);
  expect(silent.aborted).toHaveBeenCalledTimes(1);
  await vi.advanceTimersByTimeAsync(JOIN_CONVERSATION_MS_MAX - 2);
  expect(joiner.aborted).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(1);
  expect(joiner.aborted).toHaveBeenCalledTimes(1);
  expect(member.aborted).not.toHaveBeenCalled();
});
