import { expect, test } from "vitest";

import { parseInfo } from "#agent/databases/engines/redis/parse-info.ts";
import { describeUnreplicatedWrites } from "#agent/databases/engines/redis/unreplicated-writes.ts";

const infoOf = (offset: number, changes: Readonly<Record<string, string | number>> = {}) => {
  const fields = {
    run_id: "r",
    master_replid: "new",
    master_replid2: "old",
    second_repl_offset: 51,
    master_repl_offset: offset,
    db0: "keys=1,expires=0",
    ...changes,
  };
  return parseInfo(
    Object.entries(fields)
      .map(([name, value]) => `${name}:${value}`)
      .join("\r\n"),
  );
};
const MANY = infoOf(90);
const startAt = (position: string, isAll: boolean) => ({ position, at: 0, isAll, atMost: null });
const FENCED_AT = { position: "new:70", runId: "r" };

test.each<[string, Partial<Parameters<typeof describeUnreplicatedWrites>[0]>, string, string | null]>([
  ["fully replicated", {}, "new:90", null],
  ["new primary ahead", {}, "new:95", null],
  ["partly replicated", {}, "new:89", "the replica has writes"],
  ["history unknown to the new primary", {}, "other:500", "the replica has writes"],
  ["replicated up to the fence", { fencedAt: FENCED_AT }, "new:70", null],
  ["not replicated up to the fence", { fencedAt: FENCED_AT }, "new:69", "the replica has writes"],
  [
    "fenced in an earlier run",
    { fencedAt: { ...FENCED_AT, runId: "q" } },
    "new:70",
    "the replica has writes",
  ],
  ["promoted, no writes since", { info: infoOf(50) }, "old:50", null],
  ["promoted, with earlier unreplicated writes", { info: infoOf(50) }, "old:49", "the replica has writes"],
  ["promoted, with writes since", { info: infoOf(51) }, "old:60", "the replica has writes"],
  ["no data", { info: parseInfo("run_id:r\r\nmaster_replid:new") }, "other:1", null],
  ["restarted, fully replicated", { start: startAt("old:40", true) }, "old:40", null],
  ["restarted, partly replicated", { start: startAt("old:41", true) }, "old:40", "the replica has writes"],
  [
    "restarted, position unknown",
    { start: startAt("old:1", false) },
    "old:40",
    "the replica restarted and may have writes",
  ],
])("checks a former primary for unreplicated writes: %s", async (_, former, from, expected) => {
  const all = { info: MANY, start: null, fencedAt: null, ...former };
  expect(await describeUnreplicatedWrites(all, from, async () => false)).toBe(expected);
});

test("replication heartbeats do not count as writes", async () => {
  const checkedPositions: string[] = [];
  const isIdle = async (position: string) => checkedPositions.push(position) > 0;
  expect(
    await describeUnreplicatedWrites({ info: MANY, start: null, fencedAt: null }, "new:62", isIdle),
  ).toBeNull();
  expect(checkedPositions).toEqual(["new:62"]);
});
