import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import { exitCausesIn } from "#shared/databases/engines/postgres/server-log.ts";
import { readOutputTail } from "#agent/host/supervision/output-log.ts";
import { mountSmallDisk } from "#test/support/small-disk.ts";
import { LONG, PostgresSet } from "./postgres-set-fixture.ts";

// What a real PostgreSQL reports about its disk, its lag and its transaction IDs.

test("a query that holds up a replica's replay shows as lag on both sides, and transaction IDs age", async () => {
  await using set = new PostgresSet({ max_standby_streaming_delay: -1 });
  const [primary, replica] = await set.form(2);
  const before = await primary.engine.report();
  await using reader = await replica.connect();
  await reader.client.query("BEGIN; TABLE entries");
  await using writer = await primary.connect();
  await writer.client.query("DROP TABLE entries");
  await vi.waitFor(async () => {
    await writer.write("more", "rows");
    expect((await replica.engine.report()).storage?.unreplayedBytes).toBeGreaterThan(0);
    expect((await primary.engine.report()).replication[0]?.lagS).toBeGreaterThan(1);
  }, LONG);
  const after = await primary.engine.report();
  expect(after.storage?.transactionIdAge).toBeGreaterThan(before.storage?.transactionIdAge ?? Infinity);
  await reader.client.query("COMMIT");
  await vi.waitFor(
    async () => expect((await replica.engine.report()).storage?.unreplayedBytes).toBe(0),
    LONG,
  );
});

// Mounting needs root.
test.skipIf(process.getuid?.() !== 0)(
  "a nearly full disk is reported while writes succeed, and a full one as the cause of the crash",
  async () => {
    await using disk = await mountSmallDisk("160m");
    await using set = new PostgresSet();
    vi.stubEnv("TMPDIR", disk.path);
    const [primary] = await set.form(1).finally(() => vi.unstubAllEnvs());
    const { storage, refuses } = await primary.engine.report();
    expect(refuses).toBeUndefined();
    const filler = join(disk.path, "filler");
    const fill = () => writeFile(filler, Buffer.alloc((storage?.freeBytes ?? 0) - 8 * 2 ** 20));
    await fill();
    expect(await primary.engine.report()).toMatchObject({
      takesWrites: true,
      refuses: "its disk is nearly full",
    });
    await primary.write("still", "accepted");
    await rm(filler);
    expect((await primary.engine.report()).refuses).toBeUndefined();

    await fill();
    await using session = await primary.connect();
    await session.client.query("SELECT 'a secret'::int").catch(() => {});
    const flood =
      "SELECT pg_logical_emit_message(false, 'a secret', repeat('x', 1000000)) FROM generate_series(1, 99)";
    await expect(session.client.query(flood)).rejects.toThrow();
    await vi.waitFor(() => expect(primary.guard.exitCode).toBe(1), LONG);
    const causes = exitCausesIn(await readOutputTail(primary.workDir)).join("; ");
    expect(causes).toContain("No space left on device");
    expect(causes).not.toContain("secret");
  },
);
