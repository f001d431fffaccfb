import { beforeEach, expect, test } from "vitest";

import { handOver } from "#agent/databases/switching.ts";
import type { EngineReport } from "#shared/model/engines.ts";
import type { Command } from "#shared/registry/commands.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";
import { SET, withReplicaSet } from "#test/support/replica-set.ts";

// The node a takes writes; b and c replicate from it.

let clock: FakeClock;
let registry: LocalRegistry;
/** How many changes each has; one that is not here does not answer. */
let has: Record<string, number>;

const must = async (command: Command): Promise<void> => {
  expect((await registry.submit(command, { by: "test" })).result).toMatchObject({ ok: true });
};
const reportOf = async (node: string): Promise<EngineReport | null> =>
  has[node] === undefined ? null : ({ position: `{"1":${has[node]}}` } as EngineReport);

beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"], { level: 3 }).state);
  has = { a: 5, b: 5, c: 5 };
  await must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
});

function asked(to: readonly string[]) {
  const wish = { replicaset: SET, node: "a", to: [...to] };
  const report = () => reportOf("a");
  const parts = { registry, clock, report, neighbours: { reportOf } } as const;
  return handOver(wish, AbortSignal.timeout(10_000), parts);
}

/** What the agents of the two do then. */
async function follows(next: string): Promise<void> {
  const term = () => registry.state.masters.get(SET)?.term ?? 0;
  await must({ type: "master.released", replicaset: SET, term: term(), position: '{"1":5}' });
  expect(registry.state.masters.get(SET)?.node).toBe(next);
  await must({ type: "master.writes", replicaset: SET, term: term() });
}

test("the first copy that has all data takes the writes, and the answer comes once it does", async () => {
  has = { a: 5, b: 4, c: 5 };
  const answer = asked(["b", "c"]);
  await clock.advance(0);
  expect(registry.state.masters.get(SET)).toMatchObject({ node: null, next: "c" });
  await follows("c");
  expect(await answer).toEqual({ host: "tnt3.public.i" });
  // Asked again by a former life, it only tells what there is.
  expect(await asked(["b", "c"])).toEqual({ host: "tnt3.public.i" });
});

test("where all copies lag or are silent, nothing changes, and each is told with its reason", async () => {
  has = { a: 5, b: 2 };
  const answer = expect(asked(["b", "c"])).rejects.toThrow(
    /the copy on tnt2.public.i lags 3 changes behind; the copy on tnt3.public.i does not answer/,
  );
  for (let n = 0; n < 150; n += 1) await clock.advance(100);
  await answer;
  expect(registry.state.masters.get(SET)).toMatchObject({ node: "a", next: null });
});

test("where the copy fails as it takes over, it is told who takes them instead", async () => {
  const answer = expect(asked(["b"])).rejects.toThrow(
    /tnt2.public.i could not take them after all; tnt3.public.i does/,
  );
  await clock.advance(0);
  const term = () => registry.state.masters.get(SET)?.term ?? 0;
  for (let n = 0; n < 2; n += 1)
    await must({ type: "master.released", replicaset: SET, term: term(), position: '{"1":5}' });
  await must({ type: "master.grant", replicaset: SET, term: term(), node: "c", position: null, version: 1 });
  await must({ type: "master.writes", replicaset: SET, term: term() });
  await answer;
});

test("a handover that the leader has made meanwhile counts, and its new primary stays", async () => {
  has = { a: 5, b: 4 };
  const answer = asked(["b", "c"]);
  await clock.advance(0);
  const term = registry.state.masters.get(SET)?.term ?? 0;
  await must({ type: "master.release", replicaset: SET, term, next: "c", version: 1 });
  await follows("c");
  has = { a: 5, b: 5 };
  await clock.advance(100);
  expect(registry.state.masters.get(SET)?.node).toBe("c");
  expect(await answer).toEqual({ host: "tnt3.public.i" });
});
