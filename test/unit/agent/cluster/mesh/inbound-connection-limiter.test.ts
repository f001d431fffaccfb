import type { Connection } from "@libp2p/interface";
import { multiaddr } from "@multiformats/multiaddr";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { InboundLimiter } from "#agent/cluster/mesh/inbound-connection-limiter.ts";
import { JOIN_EXCHANGE_MS_MAX, JOIN_CONNECTIONS_MAX } from "#shared/lib/limits.ts";

let lobby: InboundLimiter;
beforeEach(() => {
  vi.useFakeTimers();
  lobby = new InboundLimiter();
});
afterEach(() => {
  lobby.close();
  vi.useRealTimers();
});

const [ONE, OTHER] = ["10.0.0.1", "10.0.0.2"];

/** Creates a fake incoming connection. The `aborted` spy records whether it was closed. */
function fakeConnection(address: string): {
  readonly connection: Connection;
  readonly aborted: ReturnType<typeof vi.fn>;
} {
  const aborted = vi.fn();
  const remoteAddr = multiaddr(`/ip4/${address}/tcp/40000`);
  return { connection: { abort: aborted, remoteAddr } as unknown as Connection, aborted };
}

function enter(isNonMember: boolean, address = ONE): ReturnType<typeof fakeConnection> {
  const one = fakeConnection(address);
  lobby.track(one.connection, isNonMember);
  return one;
}

test("limits non-members at one address to half the slots, exempts members, and frees a slot once", () => {
  const nonMembers = Array.from({ length: JOIN_CONNECTIONS_MAX / 2 }, () => {
    expect(lobby.hasCapacity(ONE)).toBe(true);
    return enter(true);
  });
  expect(nonMembers.length).toBeGreaterThan(100);
  expect(lobby.hasCapacity(ONE)).toBe(false);
  expect(enter(true).aborted).toHaveBeenCalledTimes(1);
  // Non-members from a second site, also behind a single address, are still admitted.
  const others = Array.from({ length: 100 }, () => enter(true, OTHER));
  for (const { aborted } of others) expect(aborted).not.toHaveBeenCalled();
  for (const { connection } of others) lobby.untrack(connection);

  const member = enter(false);
  expect(member.aborted).not.toHaveBeenCalled();
  lobby.untrack(member.connection);
  expect(lobby.hasCapacity(ONE)).toBe(false);

  const [first] = nonMembers;
  if (first === undefined) throw new Error("nobody came");
  lobby.untrack(first.connection);
  lobby.untrack(first.connection); // `untrack` runs twice: when the connection becomes a link, and when it closes.
  expect(enter(true).aborted).not.toHaveBeenCalled();
  expect(lobby.hasCapacity(ONE)).toBe(false);
  for (const { connection } of nonMembers) lobby.untrack(connection);
  expect(lobby.hasCapacity(ONE)).toBe(true);
});

test("times out idle connections and join exchanges separately, but never links", async () => {
  const [silent, joiner, member] = [enter(true), enter(true), enter(false)];
  lobby.untrack(member.connection);
  await vi.advanceTimersByTimeAsync(4999);
  lobby.startJoin(joiner.connection);
  expect(silent.aborted).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(1);
  expect(silent.aborted).toHaveBeenCalledTimes(1);
  await vi.advanceTimersByTimeAsync(JOIN_EXCHANGE_MS_MAX - 2);
  expect(joiner.aborted).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(1);
  expect(joiner.aborted).toHaveBeenCalledTimes(1);
  expect(member.aborted).not.toHaveBeenCalled();
});
