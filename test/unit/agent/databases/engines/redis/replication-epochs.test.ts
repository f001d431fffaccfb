import { expect, test } from "vitest";

import { epochAt, withCurrentId, type Epoch } from "#agent/databases/engines/redis/replication-epochs.ts";

const OLD: Epoch = { history: "old", term: 3, isExact: true, start: 0, isOwn: false };
const NEW: Epoch = { ...OLD, history: "new", term: 5 };
const NEXT = { term: 5, from: "old:100", runId: "r" };
const ANNOUNCED = { term: 6, at: "new:150" };
const info = (fields: Record<string, string> = {}) =>
  new Map(
    Object.entries({
      run_id: "r",
      role: "slave",
      master_link_status: "up",
      master_replid: "new",
      master_repl_offset: "200",
      ...fields,
    }),
  );

test.each([
  ["old:500", 3],
  ["new:99", 3],
  ["new:100", 5],
  ["other:100", undefined],
])("position %s is in term %s", (position, term) => {
  expect(epochAt({ known: [OLD, { ...NEW, start: 100 }] }, position)?.term).toBe(term);
});

test.each<[string, Record<string, string>, typeof ANNOUNCED | null, Partial<Epoch> | null]>([
  ["a promoted primary", { role: "master" }, null, { isOwn: true }],
  ["a restarted primary", { role: "master", run_id: "other" }, null, null],
  [
    "a replica that never connected",
    { master_link_status: "down", master_link_down_since_seconds: "-1" },
    null,
    null,
  ],
  ["a replica before the announcement", {}, null, { isExact: false }],
  ["a replica after the announcement", {}, ANNOUNCED, { term: 6 }],
  ["a replica of another primary", {}, { term: 6, at: "other:1" }, { isExact: false }],
  ["a partially synced replica", { master_replid2: "old" }, ANNOUNCED, { term: 6, start: 100 }],
  ["a replica whose registry lost terms", {}, { term: 1, at: "new:1" }, { term: 4, isExact: false }],
  ["a replica with a known id", { master_replid: "old" }, null, null],
])("records the epoch, if any, of %s", (_what, fields, announced, added) => {
  const { known } = withCurrentId({ known: [OLD], next: NEXT }, info(fields), announced);
  expect(known).toEqual(added === null ? [OLD] : [OLD, { ...NEW, ...added }]);
});

test("an announcement makes an estimated term exact", () => {
  const { known } = withCurrentId({ known: [{ ...NEW, isExact: false, start: 7 }] }, info(), ANNOUNCED);
  expect(known).toEqual([{ ...NEW, term: 6, start: 7 }]);
});

test("a primary keeps its term when its id changes", () => {
  const epochs = { known: [{ ...OLD, term: 5, isOwn: true }], next: NEXT };
  expect(withCurrentId(epochs, info({ role: "master" }), null).known[1]).toEqual({ ...NEW, isOwn: true });
});
