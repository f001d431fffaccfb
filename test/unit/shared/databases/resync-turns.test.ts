import { expect, test } from "vitest";

import { ResyncTurn } from "#agent/databases/data/resync-turn.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { turnAfter, turnOf, type Turn } from "#shared/databases/resync-turns.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";

const reportWith = (more: Partial<EngineReport>) => ({ uuid: "b", replication: [], ...more }) as EngineReport;
const receiving = (bytes: number) =>
  reportWith({ uuid: null, configured: true, sync: { phase: "receiving", bytes, totalBytes: null } });
const statusWith = (uuid: string, more: Partial<EngineStatus>) =>
  ({ uuid, report: null, ...more }) as EngineStatus;

test.each([
  ["a host that is down", null, "own"],
  ["a replica that needs no resync", statusWith("a", {}), "own"],
  ["a resync", statusWith("c", { resync: "running" }), "other"],
  ["a copy whose agent has restarted", statusWith("c", { report: receiving(1) }), "other"],
  ["a claim that comes first", statusWith("a", { resync: "claimed" }), "other"],
  ["a claim that comes later", statusWith("c", { resync: "claimed" }), "contested"],
])("the turn beside %s", (_, other, turn) => {
  expect(turnOf("b", [other])).toBe(turn);
});

test("of replicas that ask at the same moment, exactly one begins", async () => {
  const turns = new Map<string, ResyncTurn>();
  const statusOf = async (uuid: string) => {
    await Promise.resolve();
    return statusWith(uuid, turns.get(uuid)?.statusWith(null, true) ?? {});
  };
  const names = ["c", "a", "b"];
  for (const name of names) turns.set(name, new ResyncTurn({ clock: new SystemClock(), statusOf }));
  const { signal } = new AbortController();
  const taken = [...turns].map(([name, turn]) =>
    turn.take(
      name,
      names.filter((one) => one !== name),
      signal,
    ),
  );
  expect(await Promise.all(taken)).toEqual([false, true, false]);
});

test("a turn lasts while the copy advances, and ends when the replica is ready or keeps starting over", () => {
  const after = (...steps: readonly (readonly [EngineReport | null, number])[]) =>
    steps.reduce<Turn | null>((turn, [report, s]) => turn && turnAfter(turn, report, s * 1000), {
      activeMs: 0,
      bytes: {},
    });
  const link = { uuid: "a", address: null, state: "streaming", lagS: 0, error: null };
  expect(after([null, 10], [receiving(5), 100], [receiving(9), 1000])).not.toBeNull();
  expect(after([receiving(9), 10], [reportWith({ replication: [link] }), 11])).toBeNull();
  expect(after([receiving(9), 10], [receiving(2), 40], [receiving(8), 80])).toBeNull();
  expect(after([null, 70])).toBeNull();
});
