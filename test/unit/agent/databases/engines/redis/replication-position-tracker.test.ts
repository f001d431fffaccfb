import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { crc32 } from "node:zlib";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { permissiveLocator } from "#test/support/database-path-locator.ts";
import { parseInfo } from "#agent/databases/engines/redis/parse-info.ts";
import { PositionTracker } from "#agent/databases/engines/redis/replication-position-tracker.ts";
import {
  POSITION_FILE,
  readPositions,
  writePosition,
} from "#agent/databases/engines/redis/replication-position-file.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const NOTE = { number: 1, run: "r", position: "h:1", at: 5, bytes: 9, start: null };

describe("the persisted replication position", () => {
  let directory: string;
  let path: string;

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), "muster-position-"));
    path = join(directory, POSITION_FILE);
    await writeFile(join(directory, "appendonly.aof.1.base.rdb"), "");
  });

  afterEach(() => rm(directory, { recursive: true }));

  const newest = async () => (await readPositions(new WorkloadPath(directory))).at(-1) ?? null;

  test("is read from the newest intact record", async () => {
    expect(await newest()).toBeNull();
    for (let number = 1; number <= 5; number += 1) {
      await writePosition(new WorkloadPath(dirname(path)), { ...NOTE, number, position: `h:${number}` });
      expect(await newest()).toMatchObject({ position: `h:${number}` });
    }
    const data = await readFile(path);
    await writeFile(path, data.fill("?", 5 * 512 + 100, 5 * 512 + 110));
    expect(await newest()).toMatchObject({ position: "h:4" });
    await writeFile(path, "nothing of the kind");
    expect(await newest()).toBeNull();
  });

  describe("is recorded", () => {
    const HEALTHY_AOF = {
      aof_enabled: 1,
      aof_last_write_status: "ok",
      aof_last_bgrewrite_status: "ok",
      aof_rewrite_in_progress: 0,
      aof_rewrite_scheduled: 0,
      aof_pending_bio_fsync: 0,
      aof_delayed_fsync: 0,
    };
    const info = (offset: number, changes: Readonly<Record<string, string | number>> = {}) =>
      parseInfo(
        Object.entries({
          run_id: "r",
          role: "master",
          master_replid: "h",
          master_repl_offset: offset,
          aof_current_size: offset,
          ...HEALTHY_AOF,
          ...changes,
        })
          .map(([name, value]) => `${name}:${value}`)
          .join("\r\n"),
      );

    const sample = (now: ReturnType<typeof info>, fenced = false, appendfsync = "everysec") => ({
      info: now,
      options: { dir: directory, appendfsync, appenddirname: "." },
      fenced,
      epochs: { known: [{ history: "h", term: 4, isExact: true, start: 0, isOwn: true }] },
      hasUnsavedAof: false,
    });
    const newTracker = () => new PositionTracker(new FakeClock(), permissiveLocator);
    const restart = (run: string, bytes: number) =>
      newTracker().observe(
        sample(info(0, { run_id: run, master_replid: run, aof_current_size: bytes }), true),
      );

    /** Polls once a second while the offset grows by one, and returns the persisted position after each poll. */
    const pollPositions = async (
      appendfsync: string,
      seconds: number,
      changesAt: (second: number) => Readonly<Record<string, string | number>> = () => ({}),
    ): Promise<readonly (string | undefined)[]> => {
      const clock = new FakeClock();
      const tracker = new PositionTracker(clock, permissiveLocator);
      const all: (string | undefined)[] = [];
      for (let second = 0; second < seconds; second += 1) {
        await tracker.observe(sample(info(second, changesAt(second)), false, appendfsync));
        all.push((await newest())?.position || undefined);
        await clock.advance(1000);
      }
      return all;
    };

    test.each(["always", "everysec", "no"])("immediately with `appendfsync %s`", async (appendfsync) => {
      expect(await pollPositions(appendfsync, 2)).toEqual(["h:0", "h:1"]);
    });

    test.each([
      ["is unchanged", 3000, { position: "h:3000", isAll: true }],
      ["has grown", 5000, { position: "h:3000", isAll: false, atMost: "h:6024" }],
      ["has shrunk", 1000, { position: "h:0", isAll: false, atMost: "h:2024" }],
    ])("and restored with its term if the AOF %s", async (_what, bytes, start) => {
      await newTracker().observe(sample(info(3000)));
      for (const run of ["second", "third"])
        expect(await restart(run, bytes)).toMatchObject({ start, epoch: { term: 4 } });
    });

    test("and restored without an upper bound after an AOF rewrite", async () => {
      await newTracker().observe(sample(info(3000)));
      await writeFile(join(directory, "appendonly.aof.2.base.rdb"), "");
      expect((await restart("next", 100)).start).toMatchObject({
        position: "h:3000",
        isAll: false,
        atMost: null,
      });
    });

    test("and restored to before a write that the AOF lost", async () => {
      await newTracker().observe(sample(info(1000)));
      // A write ends at offset 1050. Pings, which are not stored, follow it.
      await newTracker().observe(sample(info(1120, { aof_current_size: 1050 })));
      const { start } = await restart("next", 1000);
      expect(Number(start?.position.split(":")[1])).toBeLessThan(1050);
    });

    test("again after a failed write", async () => {
      const clock = new FakeClock();
      const tracker = new PositionTracker(clock, permissiveLocator);
      await mkdir(path);
      await tracker.observe(sample(info(7)));
      await rm(path, { recursive: true });
      await clock.advance(1000);
      await tracker.observe(sample(info(7)));
      expect(await newest()).toMatchObject({ position: "h:7" });
    });

    test.each([
      ["a position", {}, { position: "h:3000", isAll: true }],
      ["no size", { bytes: null }, { position: "h:3000", isAll: false, atMost: null }],
      ["`seen`", { position: "", seen: "h:3000" }, { position: "h:0", isAll: false, atMost: "h:4024" }],
      [
        "`start`",
        { start: { own: "o", isAll: false, atMost: "h:5000" } },
        { position: "h:3000", isAll: false, atMost: "h:5000" },
      ],
    ])("and restored from a two-slot file without terms that has %s", async (_what, fields, start) => {
      const slots = [
        { ...NOTE, number: 16 },
        { ...NOTE, number: 17, position: "h:3000", bytes: 3000, ...fields },
      ].map((record) => {
        const text = JSON.stringify(record);
        return `${crc32(text).toString(16).padStart(8, "0")} ${text.padEnd(502)}\n`;
      });
      await writeFile(path, slots.join(""));
      for (const run of ["second", "third"]) {
        const tracked = await restart(run, 3000);
        expect(tracked.start).toMatchObject(start);
        expect(tracked.epoch).toBeUndefined();
      }
    });

    test.each([
      ["master", "h:1"],
      ["slave", "h:0"],
    ])("during an AOF rewrite only on a primary (role %s)", async (role, position) => {
      const rewriting = (second: number) => ({
        role,
        master_link_status: "up",
        aof_rewrite_in_progress: second,
      });
      expect(await pollPositions("everysec", 2, rewriting)).toEqual(["h:0", position]);
    });

    test("for the current replication id", async () => {
      const left = (second: number) => ({ master_replid: second < 1 ? "h" : "other" });
      expect(await pollPositions("everysec", 2, left)).toEqual(["h:0", "other:1"]);
    });
  });
});
