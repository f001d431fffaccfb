import { afterEach, beforeEach, expect, test } from "vitest";

import type { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import { awaitSuccessor } from "#agent/databases/ha/peer-status.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { LAG_MS } from "#shared/databases/ha/timing.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { engineWith, startLoop } from "#test/support/fakes/database-loop-fixture.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

// The loop runs on peer-1, which hosts primary `a`; `b` and `c` are replicas.

type NodeState = Readonly<{ changes: number } & Partial<EngineReport>>;

let clock: FakeClock;
let registry: LocalRegistry;
let loop: DatabaseLoop;
/** State of each database; one without an entry is unresponsive. */
let nodeStates: Record<string, NodeState>;

function reportOf(node: string): EngineReport | null {
  const { changes, ...more } = nodeStates[node] ?? {};
  if (changes === undefined) return null;
  return {
    position: `{"1":${changes}}`,
    takesWrites: node === "a",
    replication: [],
    ...more,
  } as unknown as EngineReport;
}

async function start(engine: "tarantool" | "redis" = "tarantool"): Promise<void> {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  nodeStates = { a: { changes: 5 }, b: { changes: 5 }, c: { changes: 5 } };
  loop = startLoop({
    registry,
    clock,
    setting: { engine, managed: true, workDir: "/srv/shop" },
    engine: engineWith(clock, { report: async () => reportOf("a") as EngineReport }),
    reportOf: async (node) => reportOf(node),
  });
  const { result } = await registry.submit(
    { type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 },
    { by: "test" },
  );
  expect(result).toMatchObject({ ok: true });
  await clock.advance(0);
}
const synced = () => registry.state.masters.get(SET)?.synced;

async function bestCandidate(waitMs = 0): Promise<string | null> {
  const primary = { node: "a", report: reportOf("a") as EngineReport };
  const [best] = await awaitSuccessor(
    { registry, clock, reportOf: async (node) => reportOf(node) },
    { replicaset: SET, primary, waitMs, signal: new AbortController().signal },
  );
  return best?.obstacle === null ? best.node : null;
}

beforeEach(() => start());
afterEach(() => loop[Symbol.asyncDispose]());

test("records the in-sync replicas in the registry", () => {
  expect(synced()).toEqual(["b", "c"]);
});

/** Lets `a` see its replicas apply the writes this many seconds late. Returns the ready ones. */
async function readyWith(lagsS: Record<string, number>, flaws: Record<string, Partial<EngineReport>> = {}) {
  const link = (uuid: string, lagS: number) => ({ uuid, address: null, state: "follow", lagS, error: null });
  nodeStates["a"] = { changes: 5, replication: Object.entries(lagsS).map((one) => link(...one)) };
  for (const node of ["b", "c"])
    nodeStates[node] = { changes: 5, replication: [link("a", 0)], ...flaws[node] };
  await clock.advance(LAG_MS);
  return registry.state.masters.get(SET)?.readiness?.ready;
}

test("a replica that applies writes late is ready only while no other is current", async () => {
  await readyWith({ b: 0, c: 0 });
  expect(await readyWith({ b: 0, c: 3 })).toEqual(["b", "c"]);
  expect(await readyWith({ b: 0, c: 6 })).toEqual(["b"]);
  expect(await readyWith({ b: 0, c: 3 }), "until it has caught up").toEqual(["b"]);
  expect(await readyWith({ b: 60, c: 60 })).toEqual(["b", "c"]);
});

test.each([{ damage: "a page" }, { hasOtherCollation: true }] as const)(
  "a replica with %j is neither ready nor a successor",
  async (flaw) => {
    expect(await readyWith({ b: 0, c: 60 }, { b: flaw })).toEqual(["c"]);
    expect(await bestCandidate()).toBe("c");
    expect(await readyWith({ b: 0, c: 0 }, { b: flaw, c: flaw })).toEqual([]);
    expect([await bestCandidate(), synced()]).toEqual([null, ["b", "c"]]);
  },
);

test("drops a persistently lagging replica until it catches up", async () => {
  nodeStates = { a: { changes: 9 }, b: { changes: 9 }, c: { changes: 5 } };
  await clock.advance(LAG_MS - 1000);
  expect(synced()).toEqual(["b", "c"]);
  await clock.advance(3000);
  expect(synced()).toEqual(["b"]);
  nodeStates = { a: { changes: 9 }, b: { changes: 9 }, c: { changes: 9 } };
  await clock.advance(2000);
  expect(synced()).toEqual(["b", "c"]);
});

test("drops an unresponsive replica", async () => {
  nodeStates = { a: { changes: 5 }, c: { changes: 5 } };
  await clock.advance(LAG_MS + 3000);
  expect(synced()).toEqual(["c"]);
});

test("records a Redis start position once per replication id", async () => {
  await loop[Symbol.asyncDispose]();
  await start("redis");
  const recorded = [];
  for (const position of ["h:0", "h:5", "h:9", "i:9"]) {
    nodeStates = { a: { changes: 0, position } };
    await clock.advance(2000);
    recorded.push(registry.state.masters.get(SET)?.began?.at);
  }
  expect(recorded).toEqual([undefined, "h:5", "h:5", "i:9"]);
});

test("nothing is written while nothing changes", async () => {
  const { index } = registry.state;
  await clock.advance(60_000);
  expect(registry.state.index).toBe(index);
});

test("picks a candidate that is caught up and can accept writes", async () => {
  expect(await bestCandidate()).toBe("b");
  nodeStates = { a: { changes: 5 }, b: { changes: 5, refuses: "its disk is full" }, c: { changes: 5 } };
  expect(await bestCandidate()).toBe("c");
  nodeStates = { a: { changes: 6 }, b: { changes: 5 }, c: { changes: 5 } };
  expect(await bestCandidate()).toBeNull();
  // With a timeout, a lagging replica gets time to catch up.
  const awaited = bestCandidate(1000);
  await clock.advance(200);
  nodeStates = { a: { changes: 7 }, b: { changes: 5 }, c: { changes: 6 } };
  await clock.advance(200);
  expect(await awaited).toBe("c");
  const timedOut = bestCandidate(1000);
  await clock.advance(1100);
  expect(await timedOut).toBeNull();
});

test("reports when the primary rejects writes", async () => {
  expect(loop.state.tenure?.error).toBeNull();
  nodeStates = { a: { changes: 5, refuses: "its disk is full" } };
  await clock.advance(3000);
  expect(loop.state.tenure?.error).toBe("the primary refuses writes: its disk is full");
});
