import { afterEach, beforeEach, expect, test } from "vitest";

import type { StoredClusterState } from "#agent/ports/cluster-stores.ts";
import { Prng } from "#shared/lib/prng.ts";
import { entries, entry } from "#test/support/suites/store.ts";

import { cutPowerDuring } from "./power-cut-simulator.ts";
import { StoreFixture } from "./store-fixture.ts";

const CONFIG = { voters: ["a"], outgoing: [], learners: [] };
const LAST = 1300;

let directory: StoreFixture;
beforeEach(async () => {
  directory = await StoreFixture.create();
  await directory.use(async (stores) => {
    await stores.identity.saveCluster({ clusterId: "c", incarnation: 1, uid: 1, contacts: [] });
    const hardState = { term: 1, vote: "a", commit: LAST };
    await stores.log.append({ truncateFrom: null, entries: entries(1, LAST), hardState, sync: true });
    await stores.snapshots.save({ index: 10, term: 1, config: CONFIG }, Buffer.from("state 10"));
  });
});
afterEach(() => directory[Symbol.asyncDispose]());

test("a power cut during compaction leaves a gapless, writable log from the old or new start", async () => {
  const upTo = 1200; // Compacting this many entries takes three batches.
  const begins: number[] = [];
  const disks = await cutPowerDuring(
    directory,
    (stores) => stores.log.compact(upTo),
    async ({ log }, isDone) => {
      const { entries: found, hardState } = await log.load();
      const [first] = found;
      begins.push(first?.index ?? 0);
      if (isDone) expect(first?.index).toBe(upTo + 1);
      expect(found).toEqual(entries(first?.index ?? 0, LAST));
      expect(hardState.commit).toBe(LAST);
      await log.append({ truncateFrom: null, entries: [entry(LAST + 1)], hardState: null, sync: true });
    },
  );
  expect(disks).toBeGreaterThan(6);
  expect(new Set(begins)).toEqual(new Set([1, upTo + 1]));
});

test("a power cut while saving a snapshot leaves the old or new one intact", async () => {
  const prng = new Prng(7);
  const body = Buffer.from(Uint8Array.from({ length: 1_200_000 }, () => prng.below(256))); // Large enough for two snapshot parts.
  const seen = new Set<number>();
  await cutPowerDuring(
    directory,
    (stores) => stores.snapshots.save({ index: 20, term: 1, config: CONFIG }, body),
    async ({ snapshots }, isDone) => {
      const found = await snapshots.load();
      const index = found?.meta.index ?? 0;
      seen.add(index);
      if (isDone) expect(index).toBe(20);
      expect(
        Buffer.compare(found?.body ?? Buffer.alloc(0), index === 20 ? body : Buffer.from("state 10")),
      ).toBe(0);
    },
  );
  expect(seen).toEqual(new Set([10, 20]));
  expect(directory.log.matching("damaged")).toEqual([]);
});

test("a power cut while leaving a cluster keeps all of its data or none", async () => {
  const before = await directory.use((stores) => stores.held());
  const seen: (StoredClusterState | null)[] = [];
  await cutPowerDuring(
    directory,
    (stores) => stores.forgetCluster(),
    async (stores, isDone) => {
      const held = await stores.held();
      seen.push(held);
      if (isDone) expect(held).toBeNull();
      else if (held !== null) expect(held).toEqual(before);
      if (held === null) expect((await stores.log.load()).entries).toEqual([]);
    },
  );
  expect(seen).toContain(null);
});
