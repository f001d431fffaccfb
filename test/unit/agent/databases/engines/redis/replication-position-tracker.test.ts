import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { permissiveLocator } from "#test/support/database-path-locator.ts";
import { parseInfo } from "#agent/databases/engines/redis/parse-info.ts";
import { PositionTracker } from "#agent/databases/engines/redis/replication-position-tracker.ts";
import {
  POSITION_FILE,
  readPosition,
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
  });

  afterEach(() => rm(directory, { recursive: true }));

  test("is read from the newest intact record", async () => {
    expect(await readPosition(new WorkloadPath(dirname(path)))).toBeNull();
    for (let number = 1; number <= 5; number += 1) {
      await writePosition(new WorkloadPath(dirname(path)), { ...NOTE, number, position: `h:${number}` });
      expect(await readPosition(new WorkloadPath(dirname(path)))).toMatchObject({ position: `h:${number}` });
    }
    const data = await readFile(path);
    await writeFile(path, data.fill("?", 512 + 100, 512 + 110));
    expect(await readPosition(new WorkloadPath(dirname(path)))).toMatchObject({ position: "h:4" });
    await writeFile(path, "nothing of the kind");
    expect(await readPosition(new WorkloadPath(dirname(path)))).toBeNull();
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
        await tracker.observe(info(second, changesAt(second)), { dir: directory, appendfsync }, false);
        all.push((await readPosition(new WorkloadPath(dirname(path))))?.position || undefined);
        await clock.advance(1000);
      }
      return all;
    };

    test("immediately with `appendfsync always`, otherwise after the fsync delay", async () => {
      expect(await pollPositions("always", 2)).toEqual(["h:0", "h:1"]);
      await rm(path);
      expect((await pollPositions("everysec", 7)).slice(4)).toEqual([undefined, "h:0", "h:1"]);
      await rm(path);
      expect((await pollPositions("no", 62)).slice(58)).toEqual([undefined, undefined, "h:0", "h:1"]);
    });

    test.each([
      ["grown", 5000, "h:6024"],
      ["shrunk", 1000, "h:2024"],
    ])(
      "only as an upper bound in the first seconds, for a file that has %s",
      async (_what, bytes, atMost) => {
        const options = { dir: directory, appendfsync: "everysec" };
        await new PositionTracker(new FakeClock(), permissiveLocator).observe(info(3000), options, false);
        // A second restart must give the same result.
        for (const run of ["second", "third"]) {
          const restarted = info(0, { run_id: run, master_replid: run, aof_current_size: bytes });
          const start = await new PositionTracker(new FakeClock(), permissiveLocator).observe(
            restarted,
            options,
            true,
          );
          expect(start).toMatchObject({ position: "h:0", isAll: false, atMost });
        }
      },
    );

    test("and retained right after Redis restarts", async () => {
      await pollPositions("everysec", 7);
      expect(await pollPositions("everysec", 2, () => ({ run_id: "next" }))).toEqual(["h:1", "h:1"]);
    });

    test("only once pending or delayed fsyncs are done", async () => {
      const busy = (second: number) => ({ aof_pending_bio_fsync: second < 8 ? 1 : 0 });
      expect((await pollPositions("everysec", 9, busy)).slice(7)).toEqual([undefined, "h:3"]);
      await rm(path);
      const delayed = (second: number) => ({ aof_delayed_fsync: second < 3 ? 0 : 1 });
      expect((await pollPositions("everysec", 9, delayed)).slice(7)).toEqual([undefined, "h:3"]);
    });

    test("during an AOF rewrite on a primary, but not on a replica", async () => {
      const rewritingAs = (role: string) => (second: number) => ({
        role,
        master_link_status: "up",
        aof_rewrite_in_progress: second === 3 ? 1 : 0,
      });
      expect((await pollPositions("everysec", 9, rewritingAs("slave"))).slice(5)).toEqual([
        undefined,
        undefined,
        undefined,
        undefined,
      ]);
      expect((await pollPositions("everysec", 9, rewritingAs("master"))).at(-1)).toBe("h:3");
    });

    test("only for the current replication id", async () => {
      const left = (second: number) => ({ master_replid: second < 3 ? "h" : "other" });
      expect((await pollPositions("everysec", 9, left)).slice(6)).toEqual([undefined, undefined, "other:3"]);
    });
  });
});
