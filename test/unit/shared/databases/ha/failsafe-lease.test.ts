import { expect, test } from "vitest";

import { ENGINE_LEASE_MS, ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { FailsafeGrant, failsafeGrantorsOf } from "#shared/databases/ha/failsafe-lease.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

// Model-checks that the failsafe lease (shared/databases/ha/failsafe-lease.ts) never allows two primaries. Time advances in
// steps. Messages may be delayed or lost, so any link can fail in either direction, and any host can lose the quorum.

const STEP_MS = 1300;
const TERMS = 3;
const LEASE_MS = ENGINE_LEASE_MS - ENGINE_FENCE_MS;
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
  /** How long a failsafe lease that this host granted still blocks its own promotion. See `FailsafeGrant`. */
  readonly boundMs: number;
  /** Remaining time of the failsafe lease this host requested; `yes` lists the hosts that granted it. */
  readonly requestedMs: number;
  readonly yes: string;
}

interface ModelState {
  /** Term of the committed primary record; `freeMs` is the time until another primary may be named. */
  readonly term: number;
  readonly named: Node | null;
  readonly freeMs: number;
  readonly hosts: Readonly<Record<Node, Host>>;
}

/** A safeguard to disable, to prove that the model checker detects the resulting violation. */
type InjectedBug = "" | "nobody is bound" | "one is not asked" | "later terms agree" | "a restart forgets";

const IDLE: Host = { term: 1, named: "a", promoted: 0, leaseMs: 0, boundMs: 0, requestedMs: 0, yes: "" };
const START: ModelState = {
  term: 1,
  named: "a",
  freeMs: 0,
  hosts: { a: { ...IDLE, promoted: 1, leaseMs: LEASE_MS }, b: IDLE, c: IDLE },
};

/** Returns how long granting a failsafe lease binds the host, per the production code; null if it refuses. */
function grantDurationMs(
  { term, boundMs }: Host,
  requestedTerm: number,
  mistake: InjectedBug,
): number | null {
  const failsafe = new FailsafeGrant(boundMs);
  const known = { term: mistake === "later terms agree" ? 0 : term } as Primary;
  if (!failsafe.grant(known, requestedTerm, 0)) return null;
  let leftMs = boundMs;
  while (failsafe.isActive(leftMs)) leftMs += 100;
  return leftMs;
}

const less = (ms: number): number => Math.max(0, ms - STEP_MS);

function advanceTime({ freeMs, hosts, ...world }: ModelState): ModelState {
  const later = (host: Host): Host => {
    const requestedMs = less(host.requestedMs);
    const left = { leaseMs: less(host.leaseMs), boundMs: less(host.boundMs), requestedMs };
    return { ...host, ...left, yes: requestedMs === 0 ? "" : host.yes };
  };
  return {
    ...world,
    freeMs: less(freeMs),
    hosts: { a: later(hosts.a), b: later(hosts.b), c: later(hosts.c) },
  };
}

function* nextStates(world: ModelState, mistake: InjectedBug): Generator<ModelState> {
  const { term, named, freeMs, hosts } = world;
  const change = (node: Node, now: Partial<Host>): ModelState => ({
    ...world,
    hosts: { ...hosts, [node]: { ...hosts[node], ...now } },
  });
  yield advanceTime(world);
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
    if (host.requestedMs < LEASE_MS) yield change(node, { requestedMs: LEASE_MS, yes: "" });
    if (host.requestedMs === 0) continue;
    for (const other of others.filter((one) => !host.yes.includes(one))) {
      const boundMs = grantDurationMs(hosts[other], host.term, mistake);
      if (boundMs === null) continue;
      const yes = NODES.filter((one) => one === other || host.yes.includes(one)).join("");
      const agreed = change(node, { yes });
      yield { ...agreed, hosts: { ...agreed.hosts, [other]: { ...hosts[other], boundMs } } };
    }
    const needed = mistake === "one is not asked" ? others.slice(1) : others;
    if (host.requestedMs > host.leaseMs && needed.every((other) => host.yes.includes(other)))
      yield change(node, { leaseMs: host.requestedMs, requestedMs: 0, yes: "" });
  }
}

const textOf = ({ term, named, freeMs, hosts }: ModelState): string =>
  [term, named, freeMs, ...NODES.flatMap((node) => Object.values(hosts[node]) as unknown[])].join();

/** Explores all reachable model states, stopping at the first with two primaries. */
function search(mistake: InjectedBug): { readonly worlds: number; readonly two: ModelState | null } {
  const seen = new Set([textOf(START)]);
  const open: ModelState[] = [START];
  for (let world = open.pop(); world !== undefined; world = open.pop()) {
    const { hosts } = world;
    const primaries = NODES.filter((node) => hosts[node].leaseMs > 0);
    if (primaries.length > 1) return { worlds: seen.size, two: world };
    for (const next of nextStates(world, mistake)) {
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
  const log = withReplicaSet(["a", "b"]);
  const grantors = (announced: readonly string[] = []) =>
    failsafeGrantorsOf(log.state, { replicaset: SET, node: "a", announced });
  const of = { replicaset: SET, node: "a", position: null, version: 1 };
  log.must({ type: "master.grant", term: 0, ...of });
  expect(grantors(), "the registry was told nothing yet").toBeNull();
  const term = log.state.masters.get(SET)?.term ?? 0;
  log.must({ type: "master.synced", replicaset: SET, term, nodes: [], among: ["b"] });
  expect(grantors()).toEqual([{ node: "b", peer: "peer-2" }]);
  expect(grantors(["elsewhere"]), "one that no host declares cannot be asked").toBeNull();
  log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }] });
  log.must({ type: "config.apply" });
  expect(grantors()).toEqual([{ node: "b", peer: "peer-2" }]);
});
