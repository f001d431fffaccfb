import { expect, test } from "vitest";

import type { Route } from "#shared/databases/proxy/control-messages.ts";
import { KnownPrimaries } from "#shared/databases/proxy/known-primaries.ts";

const NODES = ["a", "b", "c"];

const routeTo = (host: string | null, term: number): Route => ({
  replicaset: "set",
  port: 10_000,
  target: host === null ? null : { host, port: 6379 },
  term,
  safe: null,
});

function configOf(primary: string | null, term: number, hasQuorum: boolean) {
  const withoutAgent = {
    term,
    primary: primary === null ? null : { node: primary, term },
    replicas: NODES.map((node) => ({ node, addresses: [], route: routeTo(node, term) })),
  };
  return { routes: [{ ...routeTo(primary, term), withoutAgent }], hasQuorum };
}

/** A proxy whose agent named `a` in term 1, and then died. */
function abandoned(): KnownPrimaries {
  const known = new KnownPrimaries([], [], 0);
  known.configure(configOf("a", 1, true), 0);
  known.loseAgent(0);
  return known;
}

const targetOf = ({ routes: [route] }: KnownPrimaries) => [route?.target?.host ?? null, route?.term];
const askedBy = (known: KnownPrimaries, nowMs: number) => known.poll(nowMs).map(({ node }) => node);

test.each([
  ["an older term", configOf("a", 1, false), ["b", 2]],
  ["an older term and a quorum", configOf("a", 1, true), ["b", 2]],
  ["the term, but not yet its primary", configOf(null, 2, false), ["b", 2]],
  ["a quorum that has released the primary", configOf(null, 2, true), [null, 2]],
  ["a newer term", configOf("c", 3, false), ["c", 3]],
  ["a newer term without a primary", configOf(null, 3, false), [null, 3]],
])("after the proxy has found b in term 2, an agent returns with %s", (_name, config, expected) => {
  const known = abandoned();
  expect(known.locate("b", 2, 1000)).toBe(true);
  known.configure(config, 2000);
  expect(targetOf(known)).toEqual(expected);
});

test("an agent that returns with less than it knew does not take the route back", () => {
  const known = abandoned();
  known.configure(configOf("b", 2, true), 0);
  known.configure(configOf("a", 1, false), 0);
  expect(targetOf(known)).toEqual(["b", 2]);
});

test("the lease of an older term is ignored", () => {
  const known = abandoned();
  known.locate("b", 2, 0);
  expect(known.locate("a", 1, 0)).toBe(false);
  expect(targetOf(known)).toEqual(["b", 2]);
});

test("asks only the primary while it replies, and no replica while the agent has a quorum", () => {
  const known = abandoned();
  known.configure(configOf("a", 1, false), 0);
  expect(askedBy(known, 0)).toEqual(NODES);
  known.locate("b", 2, 0);
  expect([askedBy(known, 1000), askedBy(known, 2000)]).toEqual([["b"], NODES]);
  known.configure(configOf("b", 2, true), 3000);
  expect(askedBy(known, 3000)).toEqual([]);
});

test("a term that no lease confirms yields to a quorum, as after a restore", () => {
  const known = abandoned();
  known.locate("b", 2, 0);
  known.configure(configOf("a", 1, true), 0);
  known.locate("b", 2, 9000);
  known.poll(15_000);
  expect(targetOf(known)).toEqual(["b", 2]);
  known.poll(20_000);
  expect(targetOf(known)).toEqual(["a", 1]);
});

test("the next proxy continues with what this one has found", () => {
  const known = abandoned();
  known.locate("b", 2, 0);
  expect(targetOf(new KnownPrimaries(configOf("a", 1, true).routes, known.primaries, 0))).toEqual(["b", 2]);
});

test("a route is outdated after ten minutes without a lease or an agent", () => {
  const [known, route] = [abandoned(), routeTo("a", 1)];
  known.locate("a", 1, 1000);
  expect([known.isOutdated(route, 600_999), known.isOutdated(route, 601_000)]).toEqual([false, true]);
  known.configure(configOf("a", 1, false), 601_000);
  expect(known.isOutdated(route, 2_000_000)).toBe(false);
});
