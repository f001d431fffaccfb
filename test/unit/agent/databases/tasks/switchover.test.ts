import { beforeEach, expect, test } from "vitest";

import { switchOver } from "#agent/databases/tasks/switchover.ts";
import { PROMOTION_MS, RETRY_MS } from "#shared/databases/ha/timing.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

// Node `a` is the primary; `b` and `c` are its replicas.

let clock: FakeClock;
let registry: LocalRegistry;
/** Number of changes on each node; a node without an entry is unresponsive. */
let changeCounts: Record<string, number>;

const must = async (command: Command): Promise<void> => {
  expect((await registry.submit(command, { by: "test" })).result).toMatchObject({ ok: true });
};
const reportOf = async (node: string): Promise<EngineReport | null> =>
  changeCounts[node] === undefined
    ? null
    : ({ position: `{"1":${changeCounts[node]}}`, replication: [] } as unknown as EngineReport);

beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  changeCounts = { a: 5, b: 5, c: 5 };
  await must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
});

function requestSwitchover(to: readonly string[]) {
  const spec = { replicaset: SET, node: "a", to: [...to] };
  const report = () => reportOf("a");
  const parts = { registry, clock, report, neighbours: { reportOf }, installed: async () => null } as const;
  return switchOver(spec, AbortSignal.timeout(10_000), parts);
}

/** Submits the commands with which the old and new primaries' agents complete a switchover. */
async function completeSwitchover(next: string): Promise<void> {
  const term = () => registry.state.masters.get(SET)?.term ?? 0;
  await must({ type: "master.released", replicaset: SET, term: term(), position: '{"1":5}' });
  expect(registry.state.masters.get(SET)?.node).toBe(next);
  await must({ type: "master.writes", replicaset: SET, term: term() });
}

test("promotes the first caught-up replica and returns once it accepts writes", async () => {
  changeCounts = { a: 5, b: 4, c: 5 };
  const response = requestSwitchover(["b", "c"]);
  await clock.advance(0);
  expect(registry.state.masters.get(SET)).toMatchObject({ node: null, next: "c" });
  await completeSwitchover("c");
  expect(await response).toEqual({ host: "tnt3.public.i" });
  // Repeating a completed switchover only returns the current primary.
  expect(await requestSwitchover(["b", "c"])).toEqual({ host: "tnt3.public.i" });
});

test("fails with each replica's reason if all are lagging or unresponsive", async () => {
  changeCounts = { a: 5, b: 2 };
  const response = expect(requestSwitchover(["b", "c"])).rejects.toThrow(
    /the replica on tnt2.public.i lags 3 changes behind; the replica on tnt3.public.i is not responding/,
  );
  for (let n = 0; n < 150; n += 1) await clock.advance(100);
  await response;
  expect(registry.state.masters.get(SET)).toMatchObject({ node: "a", next: null });
});

test("asks a primary again that missed a status report", async () => {
  changeCounts = { b: 5 };
  const response = requestSwitchover(["b"]);
  await clock.advance(RETRY_MS);
  changeCounts = { a: 5, b: 5 };
  await clock.advance(RETRY_MS);
  await completeSwitchover("b");
  expect(await response).toEqual({ host: "tnt2.public.i" });
});

test("fails if the primary stays unresponsive", async () => {
  changeCounts = { b: 5 };
  const response = expect(requestSwitchover(["b"])).rejects.toThrow("the primary is not responding");
  await clock.advance(0);
  await clock.advance(PROMOTION_MS + RETRY_MS);
  await response;
});

test("names the actual primary if the target fails during promotion", async () => {
  const response = expect(requestSwitchover(["b"])).rejects.toThrow(
    /tnt2.public.i could not be promoted; the primary is on tnt3.public.i/,
  );
  await clock.advance(0);
  const term = () => registry.state.masters.get(SET)?.term ?? 0;
  for (let n = 0; n < 2; n += 1)
    await must({ type: "master.released", replicaset: SET, term: term(), position: '{"1":5}' });
  await must({ type: "master.grant", replicaset: SET, term: term(), node: "c", position: null, version: 1 });
  await must({ type: "master.writes", replicaset: SET, term: term() });
  await response;
});

test("accepts a concurrent switchover by the leader and keeps its primary", async () => {
  changeCounts = { a: 5, b: 4 };
  const response = requestSwitchover(["b", "c"]);
  await clock.advance(0);
  const term = registry.state.masters.get(SET)?.term ?? 0;
  await must({ type: "master.release", replicaset: SET, term, next: "c", version: 1 });
  await completeSwitchover("c");
  changeCounts = { a: 5, b: 5 };
  await clock.advance(RETRY_MS);
  expect(registry.state.masters.get(SET)?.node).toBe("c");
  expect(await response).toEqual({ host: "tnt3.public.i" });
});
