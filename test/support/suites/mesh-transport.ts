import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { PeerEvent, Transport, Wire } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Three members of one cluster, all connected to each other. */
export interface TransportHarness extends AsyncDisposable {
  readonly nodes: readonly [Transport, Transport, Transport];
  /** Stops the third member abruptly, like `kill -9`. */
  kill(): Promise<void>;
}

const NON_MEMBER = "12D3KooWAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
const SOON = { timeoutMs: 10_000 } as const;

/** Contract tests for implementations of `Transport`. */
export function transportSuite(name: string, make: () => Promise<TransportHarness>): void {
  describe(name, () => {
    let harness: TransportHarness;
    let [a, b, c]: readonly Transport[] = [];

    beforeEach(async () => {
      harness = await make();
      [a, b, c] = harness.nodes;
    });

    afterEach(async () => {
      await harness[Symbol.asyncDispose]();
    });

    const three = (): readonly [Transport, Transport, Transport] =>
      [a, b, c] as [Transport, Transport, Transport];

    test("each member sees the other two as connected", () => {
      const ids = three().map(({ self }) => self);
      for (const node of three()) {
        expect(node.connected().toSorted()).toEqual(ids.filter((id) => id !== node.self).toSorted());
      }
    });

    test("messages arrive in order, with their sender, on either stream", async () => {
      const [from, to] = three();
      for (const stream of ["control", "bulk"] as const) {
        const topic = `count.${stream}`;
        const { promise: done, resolve } = Promise.withResolvers<void>();
        const got: [MemberId, Wire][] = [];
        to.onMessage(topic, (sender, body) => {
          got.push([sender, body]);
          if (got.length === 500) resolve();
        });
        for (let n = 0; n < 500; n += 1) expect(from.send(to.self, stream, topic, { n })).toBe(true);
        await done;
        expect(got).toEqual(Array.from({ length: 500 }, (_, n) => [from.self, { n }]));
      }
    });

    test("a probe succeeds for a live member and fails for a dead one or a non-member", async () => {
      const [from, to, third] = three();
      await expect(from.isResponsive(to.self)).resolves.toBe(true);
      await expect(from.isResponsive(NON_MEMBER)).resolves.toBe(false);
      await harness.kill();
      await expect(from.isResponsive(third.self)).resolves.toBe(false);
    });

    test("sending to a non-member returns false", () => {
      const [from] = three();
      expect(from.send(NON_MEMBER, "control", "any", null)).toBe(false);
    });

    test("ignores a message that has no handler", async () => {
      const [from, to] = three();
      to.onRequest("echo", async (_from, body) => body);
      expect(from.send(to.self, "control", "unknown", 1)).toBe(true);
      await expect(from.request(to.self, "control", "echo", 2, SOON)).resolves.toBe(2);
    });

    test("matches responses to concurrent requests in both directions", async () => {
      const [one, two] = three();
      for (const node of [one, two]) {
        node.onRequest("echo", async (from, body) => ({ from, body, at: node.self }));
      }
      const ask = async (from: Transport, to: Transport, n: number): Promise<void> => {
        const body = { n, text: "ünïcødé ".repeat(n) };
        await expect(
          from.request(to.self, n % 2 === 0 ? "bulk" : "control", "echo", body, SOON),
        ).resolves.toEqual({
          from: from.self,
          body,
          at: to.self,
        });
      };
      await Promise.all(
        Array.from({ length: 100 }, (_, n) => n).flatMap((n) => [ask(one, two, n), ask(two, one, n)]),
      );
    });

    test("propagates an AppError and masks any other error as internal_error", async () => {
      const [from, to] = three();
      const facts = { leader: "m1", missing: ["m2", "m3"] };
      to.onRequest("refuse", () => Promise.reject(new AppError("quorum_lost", facts)));
      to.onRequest("fail", () => Promise.reject(new Error("the password is hunter2")));
      const refused = await rejectionOf(from.request(to.self, "control", "refuse", null, SOON));
      expect(refused).toMatchObject({ name: "AppError", kind: "quorum_lost", facts });
      const failed = await rejectionOf(from.request(to.self, "control", "fail", null, SOON));
      expect(failed).toMatchObject({ name: "AppError", kind: "internal_error" });
      expect(JSON.stringify(failed)).not.toContain("hunter2");
    });

    test("an unknown method is refused", async () => {
      const [from, to] = three();
      const refused = await rejectionOf(from.request(to.self, "control", "nobody.knows", null, SOON));
      expect(refused).toMatchObject({ kind: "peer_refused" });
    });

    test("a request to a non-member fails with peer_unreachable", async () => {
      const [from] = three();
      const failed = await rejectionOf(from.request(NON_MEMBER, "control", "any", null, SOON));
      expect(failed).toMatchObject({ kind: "peer_unreachable", facts: { peer: NON_MEMBER } });
    });

    test("a request without a response fails with peer_timeout", async () => {
      const [from, to] = three();
      const handlerCalled = Promise.withResolvers<void>();
      to.onRequest("never", () => {
        handlerCalled.resolve();
        return new Promise<Wire>(() => undefined);
      });
      const pending = rejectionOf(from.request(to.self, "control", "never", null, { timeoutMs: 300 }));
      await handlerCalled.promise;
      expect(await pending).toMatchObject({ kind: "peer_timeout", facts: { peer: to.self } });
    });

    test("aborting a request rejects with the reason and aborts the handler", async () => {
      const [from, to] = three();
      const handlerCalled = Promise.withResolvers<void>();
      const observed = Promise.withResolvers<void>();
      to.onRequest("never", (_from, _body, signal) => {
        signal.addEventListener("abort", () => observed.resolve());
        handlerCalled.resolve();
        return new Promise<Wire>(() => undefined);
      });
      const controller = new AbortController();
      const pending = rejectionOf(
        from.request(to.self, "control", "never", null, { timeoutMs: 60_000, signal: controller.signal }),
      );
      await handlerCalled.promise;
      const reason = new Error("no longer needed");
      controller.abort(reason);
      expect(await pending).toBe(reason);
      await observed.promise;
      const late = from.request(to.self, "control", "never", null, { ...SOON, signal: controller.signal });
      expect(await rejectionOf(late)).toBe(reason);
    });

    test("does not abort a handler that has responded", async () => {
      const [from, to] = three();
      const signals: AbortSignal[] = [];
      to.onRequest("prompt", async (_from, body, signal) => {
        signals.push(signal);
        return body;
      });
      for (const n of [1, 2]) expect(await from.request(to.self, "control", "prompt", n, SOON)).toBe(n);
      expect(signals.map(({ aborted }) => aborted)).toEqual([false, false]);
    });

    test("registering two handlers for one name throws", () => {
      const [node] = three();
      node.onMessage("topic", () => undefined);
      node.onRequest("method", async () => null);
      expect(() => node.onMessage("topic", () => undefined)).toThrow("topic");
      expect(() => node.onRequest("method", async () => null)).toThrow("method");
    });

    describe("after one member recovers the cluster", () => {
      const FORMER = { clusterId: "c", incarnation: 1 };
      const NOW = { clusterId: "c", incarnation: 2, lineage: "x" };
      const DIVERGED = { ...NOW, lineage: "y" };

      /** Resolves when the node is connected to exactly the given peers. */
      const untilConnectedTo = async (node: Transport, others: readonly Transport[]): Promise<void> => {
        const expected = others
          .map(({ self }) => self)
          .toSorted()
          .join();
        const matches = (): boolean => node.connected().toSorted().join() === expected;
        const seen = Promise.withResolvers<void>();
        using _watch = node.onPeer(() => {
          if (matches()) seen.resolve();
        });
        if (!matches()) await seen.promise;
      };

      const watch = (node: Transport): PeerEvent[] => {
        const events: PeerEvent[] = [];
        node.onPeer((event) => void events.push(event));
        return events;
      };

      const observed = (node: Transport, type: PeerEvent["type"]): Promise<PeerEvent> =>
        new Promise((resolve) => {
          node.onPeer((event) => {
            if (event.type === type) resolve(event);
          });
        });

      const settle = async (): Promise<void> => {
        const [one, two, three_] = three();
        for (const node of three()) node.setCluster(FORMER);
        await Promise.all([
          untilConnectedTo(one, [two, three_]),
          untilConnectedTo(two, [one, three_]),
          untilConnectedTo(three_, [one, two]),
        ]);
      };

      test("notifies and rejects members of the previous incarnation", async () => {
        await settle();
        const [one, two, recovered] = three();
        const notifications = [observed(one, "outlived"), observed(two, "outlived")];
        const recoveredEvents = watch(recovered);
        const got: Wire[] = [];
        recovered.onMessage("word", (_from, body) => void got.push(body));
        expect(one.send(recovered.self, "control", "word", "of the former")).toBe(true);
        recovered.setCluster(NOW); // The message is still in flight.
        const event = { type: "outlived", peer: recovered.self, incarnation: 2 };
        expect(await Promise.all(notifications)).toEqual([event, event]);
        expect(recovered.connected()).toEqual([]);
        expect(one.send(recovered.self, "control", "any", 1)).toBe(false);
        await untilConnectedTo(one, [two]);
        one.setCluster(NOW);
        await Promise.all([untilConnectedTo(recovered, [one]), untilConnectedTo(one, [recovered])]);
        recovered.onRequest("echo", async (_from, body) => body);
        expect(one.send(recovered.self, "control", "word", "of this one")).toBe(true);
        await one.request(recovered.self, "control", "echo", 1, SOON);
        expect(got).toEqual(["of this one"]);
        expect(recoveredEvents.filter(({ type }) => type === "outlived")).toEqual([]);
      });

      test("two independent recoveries form separate clusters, neither superseding the other", async () => {
        await settle();
        const [one, two, three_] = three();
        const events = [watch(one), watch(two)];
        const notifications = [observed(one, "apart"), observed(two, "apart")];
        one.setCluster(NOW);
        two.setCluster(DIVERGED);
        await Promise.all([
          untilConnectedTo(one, []),
          untilConnectedTo(two, []),
          untilConnectedTo(three_, []),
        ]);
        expect(await Promise.all(notifications)).toEqual([
          { type: "apart", peer: two.self, incarnation: 2 },
          { type: "apart", peer: one.self, incarnation: 2 },
        ]);
        three_.setCluster(DIVERGED);
        await Promise.all([untilConnectedTo(two, [three_]), untilConnectedTo(one, [])]);
        three_.setCluster(NOW);
        await Promise.all([untilConnectedTo(one, [three_]), untilConnectedTo(two, [])]);
        const other = events.flat().filter(({ type }) => type === "outlived");
        expect(other.filter(({ peer }) => peer === three_.self)).toEqual([]);
      });
    });

    test("a dead peer is reported once and its pending requests fail", async () => {
      const [from, , to] = three();
      const handlerCalled = Promise.withResolvers<void>();
      to.onRequest("never", () => {
        handlerCalled.resolve();
        return new Promise<Wire>(() => undefined);
      });
      const events: PeerEvent[] = [];
      const down = Promise.withResolvers<void>();
      using _listening = from.onPeer((event) => {
        events.push(event);
        down.resolve();
      });
      const pending = rejectionOf(from.request(to.self, "control", "never", null, { timeoutMs: 15_000 }));
      await handlerCalled.promise;
      await harness.kill();
      await down.promise;
      expect(events).toEqual([{ type: "down", peer: to.self, reason: expect.any(String) }]);
      expect(from.connected()).not.toContain(to.self);
      expect(from.send(to.self, "control", "any", null)).toBe(false);
      expect(await pending).toMatchObject({ kind: "peer_timeout", facts: { peer: to.self } });
      const next = await rejectionOf(from.request(to.self, "control", "never", null, SOON));
      expect(next).toMatchObject({ kind: "peer_unreachable" });
    });
  });
}

async function rejectionOf(promise: Promise<unknown>): Promise<unknown> {
  return promise.then(
    () => new Error("it succeeded"),
    (error: unknown) => error,
  );
}
