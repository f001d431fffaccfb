import { expect, test } from "vitest";

import { discoverPeers } from "#agent/cluster/bootstrap/discovery/discover-peers.ts";
import type { LookUp } from "#agent/cluster/bootstrap/discovery/dns-lookup.ts";
import { NoClusterYet, type ResolvePeer } from "#agent/cluster/bootstrap/discovery/resolve-peer.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const never = new AbortController().signal;

/** Creates a peer resolver whose requests stay pending until the test resolves them. */
function manualResolver() {
  const pending = new Map<string, { response: PromiseWithResolvers<void>; signal: AbortSignal }>();
  const resolvePeer: ResolvePeer = async (address, _port, signal) => {
    const response = Promise.withResolvers<void>();
    pending.set(address, { response, signal });
    await response.promise;
    return { peer: `peer of ${address}`, meshAddrs: [] };
  };
  return { asked: pending, resolvePeer };
}

test("yields peers in response order without waiting for a dead address", async () => {
  const { asked, resolvePeer } = manualResolver();
  const responses = discoverPeers({ resolvePeer, clock: new FakeClock() }, ["dead", "a", "b"], 9443, never);
  const first = responses.next();
  asked.get("b")?.response.resolve();
  expect((await first).value).toMatchObject({ address: "b", found: { peer: "peer of b" } });
  const second = responses.next();
  asked.get("a")?.response.resolve();
  expect((await second).value).toMatchObject({ address: "a" });
  await responses.return();
  expect(asked.get("dead")?.signal.aborted).toBe(true);
});

test("yields failures too, and ends after all addresses", async () => {
  const resolvePeer: ResolvePeer = (address) => Promise.reject(new Error(`${address} is away`));
  const outcomes: string[] = [];
  for await (const { address, found } of discoverPeers(
    { resolvePeer, clock: new FakeClock() },
    ["a", "b"],
    9443,
    never,
  )) {
    outcomes.push(`${address}: ${found instanceof Error ? found.message : "?"}`);
  }
  expect(outcomes).toEqual(["a: a is away", "b: b is away"]);
});

test("queries deduplicated addresses in order with bounded concurrency", async () => {
  const { asked, resolvePeer } = manualResolver();
  const addresses = Array.from({ length: 20 }, (_, i) => `n${i}`);
  const responses = discoverPeers({ resolvePeer, clock: new FakeClock() }, ["n0", ...addresses], 9443, never);
  const first = responses.next();
  expect([...asked.keys()]).toEqual(addresses.slice(0, 8));
  asked.get("n3")?.response.resolve();
  await first;
  const second = responses.next();
  expect([...asked.keys()]).toEqual(addresses.slice(0, 9));
  asked.get("n0")?.response.resolve();
  await second;
  await responses.return();
});

test("queries every IP of a hostname without waiting for one that has no cluster yet", async () => {
  const names = new Map([
    ["all.lan", ["10.0.0.3", "10.0.0.1", "10.0.0.2"]],
    ["one.lan", ["10.0.0.4"]],
  ]);
  const lookUp: LookUp = async (host) => {
    const found = names.get(host);
    if (found === undefined) throw new Error("no such name");
    return found;
  };
  const resolvePeer: ResolvePeer = async (address, _port, signal, how) => {
    signal.throwIfAborted();
    const asked = how?.ip ?? address;
    if (asked === "10.0.0.3") throw new NoClusterYet("not yet", "c");
    if (asked === "gone.lan") throw new Error("the name cannot be resolved");
    return { peer: `${address} ${asked}`, meshAddrs: [] };
  };
  const clock = new FakeClock();
  const outcomes: string[] = [];
  const nodes = ["all.lan", "one.lan", "gone.lan", "10.0.0.9"];
  for await (const { address, found } of discoverPeers({ resolvePeer, lookUp, clock }, nodes, 9443, never)) {
    outcomes.push(`${address}: ${found instanceof Error ? found.message : found.peer}`);
    if (outcomes.length === 5) break;
  }
  expect(outcomes.toSorted()).toEqual([
    "10.0.0.9: 10.0.0.9 10.0.0.9",
    "all.lan (10.0.0.1): all.lan 10.0.0.1",
    "all.lan (10.0.0.2): all.lan 10.0.0.2",
    "gone.lan: the name cannot be resolved",
    "one.lan: one.lan one.lan",
  ]);
});

test("throws when the attempt is aborted", async () => {
  const over = new AbortController();
  const resolvePeer: ResolvePeer = async () => {
    over.abort(new Error("over"));
    throw new Error("away");
  };
  const responses = discoverPeers({ resolvePeer, clock: new FakeClock() }, ["a"], 9443, over.signal);
  await expect(responses.next()).rejects.toThrow("over");
});

test("retries an agent that has no cluster yet for a few seconds", async () => {
  const clock = new FakeClock();
  let asked = 0;
  const readySoon: ResolvePeer = async (address) => {
    asked += 1;
    if (asked < 4) throw new NoClusterYet("not yet", "a");
    return { peer: address, meshAddrs: [] };
  };
  const found = discoverPeers({ resolvePeer: readySoon, clock }, ["a"], 9443, never).next();
  for (let i = 0; i < 4; i += 1) await clock.advance(250);
  expect((await found).value).toEqual({ address: "a", found: { peer: "a", meshAddrs: [] } });

  const neverReady: ResolvePeer = async () => {
    throw new NoClusterYet("not yet", "a");
  };
  const given = discoverPeers({ resolvePeer: neverReady, clock }, ["a"], 9443, never).next();
  for (let i = 0; i < 30; i += 1) await clock.advance(250);
  expect((await given).value).toMatchObject({ address: "a", found: { message: "not yet" } });
});

test("does not retry this host's own address", async () => {
  const resolvePeer: ResolvePeer = async () => {
    throw new NoClusterYet("not yet", "me");
  };
  const found = await discoverPeers(
    { resolvePeer, clock: new FakeClock(), self: "me" },
    ["a"],
    9443,
    never,
  ).next();
  expect(found.value).toMatchObject({ address: "a", found: { message: "the address belongs to this host" } });
});
