import { expect, test } from "vitest";

import { ENGINE_LEASE_MS, ENGINE_SEAL_MS } from "#shared/lib/limits.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { Consent, consentersOf } from "#shared/databases/consent.ts";
import { SET, withReplicaSet } from "#test/support/replica-set.ts";

// Model-checks that the failsafe lease (shared/databases/consent.ts) never allows two primaries. Time advances in
// steps. Messages may be delayed or lost, so any link can fail in either direction, and any host can lose the quorum.

const STEP_MS = 1300;
const TERMS = 3;
const LEASE_MS = ENGINE_LEASE_MS - ENGINE_SEAL_MS;
const NODES = ["a", "b", "c"] as const;
type Node = (typeof NODES)[number];

/** One host's state in the lease model. Durations are remaining milliseconds. */
interface Host {
  /** The term of the primary record in this host's copy of the registry. */
  readonly term: number;
  readonly named: Node | null;
  /** The term in which this host's database accepts writes, for another `leaseMs`. */
  readonly promoted: number;
  readonly leaseMs: number;
  /** How long a failsafe lease that this host granted still blocks its own promotion. See `Consent`. */
  readonly boundMs: number;
  /** Remaining time of the failsafe lease this host requested; `yes` lists the hosts that granted it. */
  readonly askedMs: number;
  readonly yes: string;
}

interface World {
  /** Term of the committed primary record; `freeMs` is the time until another primary may be named. */
  readonly term: number;
  readonly named: Node | null;
  readonly freeMs: number;
  readonly hosts: Readonly<Record<Node, Host>>;
}

/** A safeguard to disable, to prove that the model checker detects the resulting violation. */
type Mistake = "" | "nobody is bound" | "one is not asked" | "later terms agree" | "a restart forgets";

const IDLE: Host = { term: 1, named: "a", promoted: 0, leaseMs: 0, boundMs: 0, askedMs: 0, yes: "" };
const START: World = {
  term: 1,
  named: "a",
  freeMs: 0,
  hosts: { a: { ...IDLE, promoted: 1, leaseMs: LEASE_MS }, b: IDLE, c: IDLE },
};

/** Returns how long granting a failsafe lease binds the host, per the production code; null if it refuses. */
function answer({ term, boundMs }: Host, asked: number, mistake: Mistake): number | null {
  const consent = new Consent(boundMs);
  const known = { term: mistake === "later terms agree" ? 0 : term } as Master;
  if (!consent.give(known, asked, 0)) return null;
  let leftMs = boundMs;
  while (consent.binds(leftMs)) leftMs += 100;
  return leftMs;
}

const less = (ms: number): number => Math.max(0, ms - STEP_MS);

function passes({ freeMs, hosts, ...world }: World): World {
  const later = (host: Host): Host => {
    const askedMs = less(host.askedMs);
    const left = { leaseMs: less(host.leaseMs), boundMs: less(host.boundMs), askedMs };
    return { ...host, ...left, yes: askedMs === 0 ? "" : host.yes };
  };
  return {
    ...world,
    freeMs: less(freeMs),
    hosts: { a: later(hosts.a), b: later(hosts.b), c: later(hosts.c) },
  };
}

function* following(world: World, mistake: Mistake): Generator<World> {
  const { term, named, freeMs, hosts } = world;
  const change = (node: Node, now: Partial<Host>): World => ({
    ...world,
    hosts: { ...hosts, [node]: { ...hosts[node], ...now } },
  });
  yield passes(world);
  // The leader may depose a primary at any time, and names the next once the quorum-backed lease expires.
  if (named !== null && term < TERMS)
    yield { ...world, term: term + 1, named: null, freeMs: ENGINE_LEASE_MS };
  if (named === null && freeMs === 0)
    for (const node of NODES) yield { ...world, term: term + 1, named: node };
  for (const node of NODES) {
    const host = hosts[node];
    if (host.term < term) yield change(node, { term, named });
    if (host.boundMs > 0 && mistake === "a restart forgets") yield change(node, { boundMs: 0 });
    // A quorum confirms this node as primary: it renews its lease, or is promoted if permitted.
    const mayBegin = host.promoted === term || host.boundMs === 0 || mistake === "nobody is bound";
    if (named === node && mayBegin) yield change(node, { term, named, promoted: term, leaseMs: LEASE_MS });
    if (host.named !== node || host.promoted !== host.term) continue;
    const others = NODES.filter((other) => other !== node);
    if (host.askedMs < LEASE_MS) yield change(node, { askedMs: LEASE_MS, yes: "" });
    if (host.askedMs === 0) continue;
    for (const other of others.filter((one) => !host.yes.includes(one))) {
      const boundMs = answer(hosts[other], host.term, mistake);
      if (boundMs === null) continue;
      const yes = NODES.filter((one) => one === other || host.yes.includes(one)).join("");
      const agreed = change(node, { yes });
      yield { ...agreed, hosts: { ...agreed.hosts, [other]: { ...hosts[other], boundMs } } };
    }
    const needed = mistake === "one is not asked" ? others.slice(1) : others;
    if (host.askedMs > host.leaseMs && needed.every((other) => host.yes.includes(other)))
      yield change(node, { leaseMs: host.askedMs, askedMs: 0, yes: "" });
  }
}

const textOf = ({ term, named, freeMs, hosts }: World): string =>
  [term, named, freeMs, ...NODES.flatMap((node) => Object.values(hosts[node]) as unknown[])].join();

/** Explores all reachable model states, stopping at the first with two primaries. */
function search(mistake: Mistake): { readonly worlds: number; readonly two: World | null } {
  const seen = new Set([textOf(START)]);
  const open: World[] = [START];
  for (let world = open.pop(); world !== undefined; world = open.pop()) {
    const { hosts } = world;
    const masters = NODES.filter((node) => hosts[node].leaseMs > 0);
    if (masters.length > 1) return { worlds: seen.size, two: world };
    for (const next of following(world, mistake)) {
      const text = textOf(next);
      if (seen.has(text)) continue;
      seen.add(text);
      open.push(next);
    }
  }
  return { worlds: seen.size, two: null };
}

test("no event order lets two primaries accept writes", () => {
  const { worlds, two } = search("");
  expect(two).toBeNull();
  expect(worlds).toBeGreaterThan(10_000);
});

test.each(["nobody is bound", "one is not asked", "later terms agree", "a restart forgets"] as const)(
  "the model checker finds two primaries if %s",
  (mistake) => {
    expect(search(mistake).two).not.toBeNull();
  },
);

test("the lease needs every current, last recorded or newly reported replica", () => {
  const log = withReplicaSet(["a", "b"], { level: 3 });
  const ask = (told: readonly string[] = []) => consentersOf(log.state, { replicaset: SET, node: "a", told });
  const of = { replicaset: SET, node: "a", position: null, version: 1 };
  log.must({ type: "master.grant", term: 0, ...of });
  expect(ask(), "the registry was told nothing yet").toBeNull();
  const term = log.state.masters.get(SET)?.term ?? 0;
  log.must({ type: "master.synced", replicaset: SET, term, nodes: [], among: ["b"] });
  expect(ask()).toEqual([{ node: "b", peer: "peer-2" }]);
  expect(ask(["elsewhere"]), "one that no host declares cannot be asked").toBeNull();
  log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }] });
  log.must({ type: "config.apply" });
  expect(ask()).toEqual([{ node: "b", peer: "peer-2" }]);
});
