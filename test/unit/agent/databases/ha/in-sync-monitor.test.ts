import { afterEach, beforeEach, expect, test } from "vitest";

import { InSyncMonitor } from "#agent/databases/ha/in-sync-monitor.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { startPositionToRecord, BEHIND_MS_MAX } from "#shared/databases/ha/in-sync-replicas.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

// The monitor runs on peer-1, which hosts primary `a`; `b` and `c` are replicas.

type NodeState = Readonly<{ changes: number; refuses?: string }>;

let clock: FakeClock;
let registry: LocalRegistry;
let monitor: InSyncMonitor;
/** State of each database; one without an entry is unresponsive. */
let nodeStates: Record<string, NodeState>;
let refused: string | null;

function reportOf(node: string): EngineReport | null {
  const { changes, ...more } = nodeStates[node] ?? {};
  if (changes === undefined) return null;
  return { position: `{"1":${changes}}`, takesWrites: node === "a", ...more } as EngineReport;
}

async function start(level: number): Promise<void> {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"], { level }).state);
  nodeStates = { a: { changes: 5 }, b: { changes: 5 }, c: { changes: 5 } };
  monitor = new InSyncMonitor(
    {
      registry,
      self: "peer-1",
      clock,
      log: new RecordingLog(),
      engine: { report: async () => reportOf("a") as EngineReport },
      reportOf: async (node) => reportOf(node),
      onWriteError: (reason) => {
        refused = reason;
      },
    },
    { uuid: "a" },
  );
  monitor.start();
  const { result } = await registry.submit(
    { type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 },
    { by: "test" },
  );
  expect(result).toMatchObject({ ok: true });
  monitor.wake();
  await clock.advance(0);
}
const synced = () => registry.state.masters.get(SET)?.synced;

beforeEach(() => start(3));
afterEach(() => monitor[Symbol.asyncDispose]());

test("records the in-sync replicas in the registry", () => {
  expect(synced()).toEqual(["b", "c"]);
});

test("drops a persistently lagging replica until it catches up", async () => {
  nodeStates = { a: { changes: 9 }, b: { changes: 9 }, c: { changes: 5 } };
  await clock.advance(BEHIND_MS_MAX - 1000);
  expect(synced()).toEqual(["b", "c"]);
  await clock.advance(3000);
  expect(synced()).toEqual(["b"]);
  nodeStates = { a: { changes: 9 }, b: { changes: 9 }, c: { changes: 9 } };
  await clock.advance(2000);
  expect(synced()).toEqual(["b", "c"]);
});

test("drops an unresponsive replica", async () => {
  nodeStates = { a: { changes: 5 }, c: { changes: 5 } };
  await clock.advance(BEHIND_MS_MAX + 3000);
  expect(synced()).toEqual(["c"]);
});

test("records a Redis start position once per replication id", () => {
  const startToRecord = (position: string, known?: string) =>
    startPositionToRecord("redis", { position } as EngineReport, known);
  expect([
    startToRecord("h:0"),
    startToRecord("h:5"),
    startToRecord("h:9", "h:5"),
    startToRecord("i:9", "h:5"),
  ]).toEqual([undefined, "h:5", undefined, "i:9"]);
});

test("nothing is written while nothing changes", async () => {
  const { index } = registry.state;
  await clock.advance(60_000);
  expect(registry.state.index).toBe(index);
});

test("picks a candidate that is caught up and can accept writes", async () => {
  expect(await monitor.bestCandidate()).toBe("b");
  nodeStates = { a: { changes: 5 }, b: { changes: 5, refuses: "its disk is full" }, c: { changes: 5 } };
  expect(await monitor.bestCandidate()).toBe("c");
  nodeStates = { a: { changes: 6 }, b: { changes: 5 }, c: { changes: 5 } };
  expect(await monitor.bestCandidate()).toBeNull();
  // With a timeout, a lagging replica gets time to catch up.
  const awaited = monitor.bestCandidate(1000);
  await clock.advance(200);
  nodeStates = { a: { changes: 7 }, b: { changes: 5 }, c: { changes: 6 } };
  await clock.advance(100);
  expect(await awaited).toBe("c");
  const timedOut = monitor.bestCandidate(1000);
  await clock.advance(1100);
  expect(await timedOut).toBeNull();
});

test("reports when the primary rejects writes", async () => {
  expect(refused).toBeNull();
  nodeStates = { a: { changes: 5, refuses: "its disk is full" } };
  await clock.advance(3000);
  expect(refused).toBe("its disk is full");
});

test("at rules level 2, records nothing but still picks a candidate", async () => {
  await monitor[Symbol.asyncDispose]();
  await start(2);
  await clock.advance(10_000);
  expect(synced()).toBeUndefined();
  expect(await monitor.bestCandidate()).toBe("b");
});
