import { readdir } from "node:fs/promises";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import { Diverged } from "#agent/databases/engines/engine-interface.ts";
import { segmentNameIn, segmentStartOf } from "#shared/databases/engines/postgres/wal-archive.ts";
import { mountSmallDisk } from "#test/support/small-disk.ts";
import type { PostgresReplica } from "./postgres-fixture.ts";
import { LONG, PostgresSet, untilRead } from "./postgres-set-fixture.ts";

// Which WAL real servers keep. Without slots, they would keep four segments, and a few more until a checkpoint.

const SMALL = { "muster.disk": 2 ** 28 };
const SLOW = { timeout: 240_000 };

async function query<Row>(one: PostgresReplica, text: string): Promise<Row[]> {
  using session = await one.control.openSession();
  return await session.query<Row>(text, [], LONG.timeout);
}

/** Has the drivers take reports, as the failover loop does, until a condition holds at each replica. */
function until(replicas: readonly PostgresReplica[], condition: string): Promise<void> {
  return vi.waitFor(async () => {
    for (const one of replicas) await one.engine.report();
    for (const one of replicas)
      expect(await query(one, `SELECT ${condition} AS holds`)).toEqual([{ holds: true }]);
  }, LONG);
}

const hasSlots = (count: number): string => `(SELECT count(*) FROM pg_replication_slots) = ${count}`;

/** Completes segments, and has every server discard those that it may. */
async function writeSegments(
  [primary, ...standbys]: readonly [PostgresReplica, ...PostgresReplica[]],
  count: number,
) {
  for (let done = 1; done <= count; done += 1) {
    await query(primary, "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()");
    if (done % 4 !== 0) continue;
    await primary.control.checkpoint();
    const mark = crypto.randomUUID();
    await primary.write("mark", mark);
    for (const one of standbys) await untilRead(one, "mark", mark).then(() => one.control.checkpoint());
    for (const one of [primary, ...standbys]) await one.engine.report();
  }
}

async function segmentsOf({ workDir }: PostgresReplica): Promise<string[]> {
  return (await readdir(join(workDir, "data/pg_wal"))).filter((name) => name.length === 24);
}

test(
  "a replica that was away catches up from the next primary, and the WAL is then released",
  SLOW,
  async () => {
    await using set = new PostgresSet(SMALL);
    const [a, b, c] = await set.form(3);
    await until([a, b, c], hasSlots(2));
    await c.kill();
    await writeSegments([a, b], 20);
    await a.kill();
    await set.promote(b);
    await b.control.checkpoint();
    await Promise.all([a.restart(), c.restart()]);
    for (const one of [a, c]) expect(await set.follow(one)).not.toContain("resync");
    await b.write("last", "yes");
    await untilRead(c, "last", "yes");

    await writeSegments([b, a, c], 4);
    await until([a, b, c], "(SELECT min(restart_lsn) FROM pg_replication_slots) > '0/14000000'");
  },
);

test("a standby keeps the WAL that the archive lacks, until the archive has it or is off", SLOW, async () => {
  await using set = new PostgresSet(SMALL);
  const [a, b] = await set.form(2);
  const { history } = (await a.control.guard({ type: "state" })).state.wal ?? expect.unreachable();
  const need = async () => ({ timeline: history.timeline, lsn: (await a.control.inspect())?.endLsn ?? NaN });
  const first = (a.control.walRetention.archive = await need());
  await until([a, b], hasSlots(2));
  await writeSegments([a, b], 20);
  for (const one of [a, b])
    expect(await segmentsOf(one)).toContain(segmentNameIn(history, segmentStartOf(first.lsn)));

  a.control.walRetention.archive = await need();
  await until([a, b], "(SELECT min(restart_lsn) FROM pg_replication_slots) > '0/10000000'");
  a.control.walRetention.archive = "nothing";
  await until([a, b], hasSlots(1));
});

// Mounting needs root.
test.skipIf(process.getuid?.() !== 0)(
  "a replica that stays away cannot fill the disk, and then needs a new copy (patroni#1941, patroni#280)",
  SLOW,
  async () => {
    await using disk = await mountSmallDisk("640m");
    await using set = new PostgresSet(SMALL);
    set.durability = "fast";
    vi.stubEnv("TMPDIR", disk.path);
    const [a, b] = await set.form(2).finally(() => vi.unstubAllEnvs());
    await until([a], `${hasSlots(1)} AND current_setting('max_slot_wal_keep_size') <> '64MB'`);
    await b.kill();
    await writeSegments([a], 48);
    expect((await segmentsOf(a)).length).toBeLessThanOrEqual(12);
    await b.restart();
    const failure = await b.engine.configure(set.desiredOf(b)).catch((error: unknown) => error);
    expect(failure).toEqual(new Diverged("the primary no longer has the WAL that the replica needs"));
    expect(await set.follow(b)).toContain("resync");
    await until([a], "(SELECT bool_and(restart_lsn IS NOT NULL) FROM pg_replication_slots)");
  },
);
