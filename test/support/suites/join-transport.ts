import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { PeerAddresses, NonMemberChannel, JoinTransport, Wire } from "#agent/ports/mesh-transport.ts";

export interface JoinTransportHarness extends AsyncDisposable {
  /** The joiner connects to the sponsor. Neither agent is a member of a cluster. */
  readonly joiner: JoinTransport & { readonly self: string };
  readonly sponsor: JoinTransport & { readonly self: string };
  readonly sponsorAt: PeerAddresses;
  /** A peer address at which no agent listens. */
  readonly absentPeer: PeerAddresses;
}

const SOON = { timeoutMs: 5000 } as const;
const unreachable = (peer: string) => ({ name: "AppError", kind: "peer_unreachable", facts: { peer } });

/**
 * Contract tests for implementations of `JoinTransport` (agent/ports/mesh-transport.ts). As in the join protocol, the
 * joiner sends first: if the handler returns before receiving anything, the channel may never open.
 */
export function joinTransportSuite(name: string, make: () => Promise<JoinTransportHarness>): void {
  describe(name, () => {
    let harness: JoinTransportHarness;
    let teardown: AbortController;

    beforeEach(async () => {
      harness = await make();
      teardown = new AbortController();
    });
    afterEach(async () => {
      teardown.abort();
      await harness[Symbol.asyncDispose]();
    });

    const open = (): Promise<NonMemberChannel> => harness.joiner.openJoin(harness.sponsorAt, teardown.signal);

    test("both sides identify each other and exchange messages until the handler returns", async () => {
      const { joiner, sponsor } = harness;
      const callers: string[] = [];
      sponsor.onJoin(async (channel) => {
        callers.push(channel.remote);
        for (let n = 0; n < 3; n += 1) await channel.send({ echo: await channel.receive(SOON) });
      });
      await using channel = await open();
      expect(channel.remote).toBe(sponsor.self);
      for (const body of [null, "ünïcødé", { deep: [1, { more: true }] }] satisfies Wire[]) {
        await channel.send(body);
        expect(await channel.receive(SOON)).toEqual({ echo: body });
      }
      expect(callers).toEqual([joiner.self]);
      await expect(channel.receive(SOON)).rejects.toMatchObject(unreachable(sponsor.self));
    });

    test("delivers messages in order, even after the sender has closed", async () => {
      harness.sponsor.onJoin(async (channel) => {
        await channel.receive(SOON);
        for (let n = 0; n < 5; n += 1) await channel.send(n);
      });
      await using channel = await open();
      await channel.send("begin");
      for (let n = 0; n < 5; n += 1) expect(await channel.receive(SOON)).toBe(n);
      await expect(channel.receive(SOON)).rejects.toMatchObject({ kind: "peer_unreachable" });
    });

    test("delivers a copy of the sent message", async () => {
      const sent = { list: ["as it was sent"] };
      harness.sponsor.onJoin(async (channel) => {
        await channel.receive(SOON);
        await channel.send(sent);
        sent.list.push("later");
      });
      await using channel = await open();
      await channel.send("begin");
      expect(await channel.receive(SOON)).toEqual({ list: ["as it was sent"] });
    });

    test("a receive that times out or is aborted leaves the channel usable", async () => {
      const { sponsor } = harness;
      const speak = Promise.withResolvers<void>();
      sponsor.onJoin(async (channel) => {
        await speak.promise;
        await channel.send("at last");
      });
      await using channel = await open();
      const late = { name: "AppError", kind: "peer_timeout", facts: { peer: sponsor.self } };
      await expect(channel.receive({ timeoutMs: 30 })).rejects.toMatchObject(late);
      const abort = new AbortController();
      const receiving = channel.receive({ ...SOON, signal: abort.signal });
      abort.abort();
      await expect(receiving).rejects.toMatchObject(late);
      await expect(channel.receive({ ...SOON, signal: AbortSignal.abort() })).rejects.toMatchObject(late);
      speak.resolve();
      expect(await channel.receive(SOON)).toBe("at last");
    });

    test("a handler that throws closes the channel", async () => {
      harness.sponsor.onJoin(async (channel) => {
        await channel.receive(SOON);
        throw new Error("a defect of the sponsor's");
      });
      await using channel = await open();
      await channel.send("begin");
      await expect(channel.receive(SOON)).rejects.toMatchObject({ kind: "peer_unreachable" });
    });

    test("closing the channel fails the handler's receive and later sends", async () => {
      const { joiner, sponsor } = harness;
      const ended = Promise.withResolvers<unknown>();
      sponsor.onJoin(async (channel) => {
        ended.resolve(await channel.receive(SOON).catch((error: unknown) => error));
      });
      const channel = await open();
      await channel[Symbol.asyncDispose]();
      expect(await ended.promise).toMatchObject(unreachable(joiner.self));
      await expect(channel.send("too late")).rejects.toMatchObject(unreachable(sponsor.self));
    });

    test("two channels are independent", async () => {
      harness.sponsor.onJoin(async (channel) => channel.send(await channel.receive(SOON)));
      await using one = await open();
      await using two = await open();
      await two.send("two");
      await one.send("one");
      expect(await Promise.all([one.receive(SOON), two.receive(SOON)])).toEqual(["one", "two"]);
    });

    test("channels opened concurrently close independently", async () => {
      harness.sponsor.onJoin(async (channel) => channel.send(await channel.receive(SOON)));
      const numbers = [0, 1, 2, 3, 4];
      const channels = await Promise.all(numbers.map(() => open()));
      const replies: Wire[] = [];
      for (const [n, channel] of channels.entries()) {
        await channel.send(n);
        replies.push(await channel.receive(SOON));
        await channel[Symbol.asyncDispose]();
      }
      expect(replies).toEqual(numbers);
    });

    test("opening fails with peer_unreachable for an absent peer or an aborted signal", async () => {
      const { joiner, sponsor, absentPeer, sponsorAt } = harness;
      sponsor.onJoin(async () => undefined);
      await expect(joiner.openJoin(absentPeer, teardown.signal)).rejects.toMatchObject(
        unreachable(absentPeer.peer),
      );
      await expect(joiner.openJoin(sponsorAt, AbortSignal.abort())).rejects.toMatchObject(
        unreachable(sponsorAt.peer),
      );
    });

    test("reports its listen addresses", () => {
      expect(harness.sponsor.listenAddrs().length).toBeGreaterThan(0);
    });
  });
}
