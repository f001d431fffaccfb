import { beforeEach, expect, test } from "vitest";

import { type KeyHolder, DuplicateIdentities } from "#agent/cluster/mesh/duplicate-identities.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const twin = (boot: string, host: string, listens = host): KeyHolder => ({
  boot,
  meshAddrs: [`/ip4/${listens}/tcp/9444`],
  remoteAddr: `/ip4/${host}/tcp/40000`,
});
const REAL = twin("real", "10.0.0.1");
const COPY = twin("copy", "10.0.0.9");

let clock: FakeClock;
/** Addresses at which a host with the duplicated peer key responds. */
let reachable: Set<string>;
let twins: DuplicateIdentities;

beforeEach(() => {
  clock = new FakeClock();
  reachable = new Set([REAL, COPY].flatMap(({ meshAddrs }) => meshAddrs));
  twins = new DuplicateIdentities({
    clock,
    isAt: async (addresses) => addresses.some((address) => reachable.has(address)),
  });
  twins.add(REAL);
  twins.add(COPY);
});

test("reports a duplicate identity as long as both hosts are reachable and keep dialing", async () => {
  for (let calls = 0; calls < 10; calls += 1) {
    expect(await twins.hasOther(REAL)).toBe(true);
    expect(await twins.hasOther(COPY)).toBe(true);
    await clock.advance(30_000);
  }
  expect(twins.areKnown).toBe(true);
});

test("clears the conflict on the next dial once the duplicate is gone", async () => {
  for (let calls = 0; calls < 10; calls += 1) expect(await twins.hasOther(REAL)).toBe(true);
  reachable.delete(COPY.meshAddrs[0]!);
  expect(await twins.hasOther(REAL)).toBe(false);
  expect(twins.areKnown).toBe(false);
});

test("does not treat a restarted agent as its own duplicate", async () => {
  reachable.delete(COPY.meshAddrs[0]!);
  expect(await twins.hasOther(twin("real, again", "10.0.0.1"))).toBe(false);
});

test("counts hosts advertising the same address as duplicates until one stops dialing", async () => {
  const [one, two] = [twin("one", "10.0.0.1", "172.17.0.2"), twin("two", "10.0.0.9", "172.17.0.2")];
  twins = new DuplicateIdentities({ clock, isAt: async () => false });
  twins.add(one);
  twins.add(two);
  await clock.advance(34_000);
  expect(await twins.hasOther(one)).toBe(true);
  await clock.advance(1000);
  expect(await twins.hasOther(one)).toBe(false);
});

test("ignores a reachable duplicate that has not dialed for 35 s", async () => {
  await clock.advance(35_000);
  expect(await twins.hasOther(REAL)).toBe(false);
});
