import { beforeEach, expect, test } from "vitest";

import { handOverForShutdown } from "#agent/databases/ha/shutdown-handover.ts";
import { RETRY_MS } from "#shared/databases/ha/timing.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

// Node `a` on host 1 is the primary; `b` and `c` on hosts 2 and 3 are its replicas.

let clock: FakeClock;
let registry: LocalRegistry;
/** A node without an entry is unresponsive. */
let reports: Record<string, EngineReport>;
let staying: readonly string[];
let isDone: boolean;

const at = (changes: number, more: Partial<EngineReport> = {}) =>
  ({ position: `{"1":${changes}}`, replication: [], ...more }) as unknown as EngineReport;
const record = () => registry.state.masters.get(SET);
const must = async (command: Command): Promise<void> => {
  expect((await registry.submit(command, { by: "test" })).result).toMatchObject({ ok: true });
};

async function pass(ms: number): Promise<void> {
  for (let left = ms; left > 0; left -= RETRY_MS) await clock.advance(RETRY_MS);
}

beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  [reports, staying, isDone] = [{ a: at(5), b: at(5), c: at(5) }, ["peer-2", "peer-3"], false];
  await must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
});

function begin(node = "a", self = "peer-1"): void {
  const reportOf = async (uuid: string) => reports[uuid] ?? null;
  const isStaying = (peer: string) => staying.includes(peer);
  const deps = { registry, clock, log: new RecordingLog(), self, reportOf, isStaying };
  void handOverForShutdown({ ...deps, reason: "a shutdown" }, node, new AbortController().signal).then(
    () => (isDone = true),
  );
}

test("skips a host that shuts down too, and ends only once the successor accepts writes", async () => {
  staying = ["peer-3"];
  begin();
  await pass(1000);
  await must({ type: "master.released", replicaset: SET, term: record()?.term ?? 0, position: '{"1":5}' });
  await pass(30_000);
  expect([record()?.node, isDone]).toEqual(["c", false]);
  await must({ type: "master.writes", replicaset: SET, term: record()?.term ?? 0 });
  await pass(1000);
  expect(isDone).toBe(true);
});

test.each([
  ["a primary that does not respond", { b: at(5), c: at(5) }],
  ["replicas that do not respond", { a: at(5) }],
  ["replicas that lag", { a: at(5), b: at(4), c: at(3) }],
])("waits for %s", async (_name, slow) => {
  reports = slow;
  begin();
  await pass(30_000);
  expect([record()?.node, isDone]).toEqual(["a", false]);
  reports = { a: at(5), b: at(5) };
  await pass(3000);
  expect(record()?.next).toBe("b");
});

test.each([
  ["no other host stays", () => ((staying = []), begin())],
  ["the node is a replica", () => begin("b", "peer-2")],
  [
    "every replica has diverged",
    () => ((reports = { a: at(5), b: at(5, { diverged: true }), c: at(5, { diverged: true }) }), begin()),
  ],
])("ends at once if %s", async (_name, start) => {
  start();
  await pass(RETRY_MS);
  expect([record()?.node, isDone]).toEqual(["a", true]);
});
