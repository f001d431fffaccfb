import { expect, test } from "vitest";

import { DiskGuard, type Standing } from "#agent/databases/data/disk-guard.ts";
import { mayGainRoom } from "#shared/databases/disk-pressure.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const GIB = 2 ** 30;
const [ROOMY, FULL] = [{}, { isDiskFull: true }] as [EngineReport, EngineReport];

const primaryOf = (...reports: (EngineReport | null)[]): Standing => ({
  type: "primary",
  others: { reports, quorum: 2 },
});
const followerOf = (...reports: (EngineReport | null)[]): Standing => ({
  type: "follower",
  askOthers: async () => ({ reports, quorum: 2 }),
});

/** A replica on a disk of 100 GiB, which is low on space below 6 GiB. */
async function start(standing: Standing, freeGib = 5.9) {
  const clock = new FakeClock();
  const host = { standing, freeGib, usedGib: 10, dataGib: 1, ended: 0, reclaimed: 0 };
  const process = {
    isSuspended: false,
    suspend: async () => void (process.isSuspended = true),
    resume: () => void (process.isSuspended = false),
  };
  const guard = new DiskGuard({
    clock,
    log: new RecordingLog(),
    control: {
      usedBytes: async () => host.usedGib * GIB,
      reclaim: async () => void (host.reclaimed += 1),
      endBulkWrites: async () => void (host.ended += 1),
    },
    space: async () => ({ totalBytes: 100 * GIB, freeBytes: host.freeGib * GIB }),
    compactedBytes: () => host.dataGib * GIB,
    standing: () => host.standing,
    process,
    onLimitChange: () => {},
  });
  const wait = async (seconds: number): Promise<void> => {
    for (let ms = 0; ms < seconds * 1000; ms += 100) await clock.advance(100);
  };
  /** Grows by 0.1 GiB at a time. */
  const grow = async (gib: number, stepS = 20): Promise<void> => {
    for (let done = 0; done < Math.round(Math.abs(gib) * 10); done += 1) {
      host.usedGib += Math.sign(gib) / 10;
      host.freeGib -= Math.sign(gib) / 10;
      await wait(stepS);
    }
  };
  guard.start();
  await wait(2);
  return { guard, host, process, wait, grow, [Symbol.dispose]: () => guard[Symbol.dispose]() };
}

test("a primary may take half of what is left, and writes again once it has given some back", async () => {
  using db = await start(primaryOf(ROOMY, ROOMY));
  await db.grow(2.8);
  expect([db.guard.limits.diskLimit, db.host.ended, db.host.reclaimed > 0]).toEqual([undefined, 0, true]);
  await db.grow(0.2);
  expect(db.guard.report).toMatchObject({ isDiskFull: true, onlyDeletes: true });
  await db.grow(-0.2);
  expect(db.guard.limits.diskLimit).toBe("full");
  await db.grow(-0.3);
  expect(db.guard.report).toEqual({ lowDiskBytes: expect.any(Number) });
});

test("a database that others crowd keeps its writes until the registry's space is at stake", async () => {
  using db = await start(followerOf(ROOMY, ROOMY));
  await db.grow(0.1);
  db.host.freeGib = 0.5;
  await db.wait(20);
  expect(db.guard.limits.diskLimit).toBeUndefined();
  db.host.freeGib = 0.01;
  await db.wait(20);
  expect([db.guard.limits.diskLimit, db.process.isSuspended]).toEqual(["full", false]);
});

test("a bulk write is ended before it has taken the share, but not on a disk with space", async () => {
  using roomy = await start(primaryOf(ROOMY, ROOMY), 50);
  using low = await start(primaryOf(ROOMY, ROOMY));
  for (const one of [roomy, low]) await one.grow(1.5, 0.1);
  expect([roomy.host.ended, low.host.ended > 0, low.guard.limits.diskLimit]).toEqual([0, true, undefined]);
});

test.each([
  ["one replica is full", [FULL, ROOMY], undefined],
  ["both replicas are full", [FULL, FULL], "full"],
  ["one is full, and the other down", [FULL, null], "full"],
  ["both are down", [null, null], undefined],
])("a primary with space, if %s", async (_, reports, limit) => {
  using db = await start(primaryOf(...reports), 50);
  expect(db.guard.limits.diskLimit).toBe(limit);
});

test("a replica that the others can do without is stopped, until an election or until there is space", async () => {
  using db = await start(followerOf(ROOMY, ROOMY));
  await db.grow(4.2);
  expect(db.process.isSuspended).toBe(false);
  await db.grow(0.3);
  expect(db.process.isSuspended).toBe(true);
  const changes = [{ standing: { type: "vacant" } }, { standing: followerOf(ROOMY, ROOMY) }, { freeGib: 4 }];
  const states = [];
  for (const change of changes) {
    Object.assign(db.host, change);
    await db.wait(2);
    states.push(db.process.isSuspended);
  }
  expect(states).toEqual([false, true, false]);
});

test("a replica stays stopped although its temporary files went with it", async () => {
  using db = await start(followerOf(ROOMY, ROOMY));
  db.process.suspend = async () => {
    db.process.isSuspended = true;
    Object.assign(db.host, { usedGib: 10, freeGib: 5.9 });
  };
  Object.assign(db.host, { usedGib: 15, freeGib: 0.9 });
  await db.wait(30);
  expect([db.guard.limits.diskLimit, db.process.isSuspended]).toEqual([undefined, true]);
});

test("no snapshot begins that would not fit, even on a disk that is not low on space", async () => {
  using db = await start(primaryOf(ROOMY, ROOMY), 30);
  const limits = [];
  for (const dataGib of [20, 25, 20, 15]) {
    db.host.dataGib = dataGib;
    await db.wait(2);
    limits.push(db.guard.limits.pausesCompaction === true);
  }
  expect(limits).toEqual([false, true, true, false]);
});

test("a replica that must confirm the deletes runs until only the registry's space is left", async () => {
  using db = await start(followerOf(ROOMY, FULL));
  await db.grow(5.8);
  expect(db.process.isSuspended).toBe(false);
  await db.grow(0.1);
  expect(db.process.isSuspended).toBe(true);
});

test.each([
  ["a replica with space", { lowDiskBytes: 3 }, {}, true],
  ["a replica with much more space", { lowDiskBytes: 3 }, { lowDiskBytes: 7 }, true],
  ["a replica that is about as full", { lowDiskBytes: 3 }, { lowDiskBytes: 4 }, false],
  ["any replica, if only others are full", { onlyDeletes: true }, {}, false],
])("whether to switch over to %s", (_, own, other, helps) => {
  expect(mayGainRoom(own as EngineReport, [other as EngineReport, null])).toBe(helps);
});
