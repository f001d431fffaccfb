import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { diskSuite, writeAt } from "#test/support/suites/disks.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { simulatedGroup, volumesIn } from "#test/support/instances/lvm-volumes.ts";

// Disks on qcow2 and LVM are tested in test/integration/programs/.

describe("raw files", () => {
  diskSuite({ diskTemplate: "file", read: (path) => readFile(path), write: writeAt, lose: rm });
});

describe("a volume group", () => {
  let directory: string;
  let group: Awaited<ReturnType<typeof simulatedGroup>>;
  const holder = { uuid: "i-1", directory: "/nowhere" };
  const inGroup = (name: string): string => join(directory, "group", name);
  const MIB = 1024 * 1024;

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), "muster-volumes-"));
    group = await simulatedGroup(directory);
  });
  afterEach(() => rm(directory, { recursive: true }));

  test("leaves an untagged volume untouched despite its name, and subtracts it from the capacity", async () => {
    const volumes = volumesIn(group);
    await writeFile(inGroup("muster.i-1.d-1.data"), Buffer.alloc(4 * MIB, "x"));
    await writeFile(inGroup("muster.i-1.d-1.tags"), "muster.zeroed=4\n");
    await volumes.remove(holder, "d-1");
    await expect(volumes.ensure(holder, { uuid: "d-1", size: 4 }, { isNew: true })).rejects.toThrow(
      "already exists",
    );
    const copy = volumes.raw.write(holder, "d-1", join(directory, "copy"), new AbortController().signal);
    await expect(copy).rejects.toThrow(/volume \S+ does not exist/);
    await volumes.ensure(holder, { uuid: "d-2", size: 8 }, { isNew: true });
    await volumes.measure();
    expect([[...(await volumes.list(holder))], volumes.offer]).toEqual([[["d-2", 8]], { volumes: 60 }]);
    expect((await readFile(inGroup("muster.i-1.d-1.data"))).equals(Buffer.alloc(4 * MIB, "x"))).toBe(true);
  });

  test("exposes only the zeroed part of a volume after an interruption, and resumes zeroing", async () => {
    const volumes = volumesIn(group);
    await writeFile(inGroup("muster.i-1.d-1.data"), Buffer.alloc(8 * MIB, "x"));
    await writeFile(inGroup("muster.i-1.d-1.tags"), "muster\nmuster.zeroed=4\n");
    await volumes.raw.write(holder, "d-1", join(directory, "copy"), new AbortController().signal);
    expect((await readFile(join(directory, "copy"))).length).toBe(4 * MIB);
    expect([...(await volumes.list(holder))]).toEqual([["d-1", 0]]);
    expect(await readdir(directory)).not.toContain("nodes");
    await volumes.ensure(holder, { uuid: "d-1", size: 8 }, { isNew: false });
    const bytes = await readFile(volumes.pathOf(holder, "d-1"));
    expect([bytes.indexOf(0), bytes.lastIndexOf("x")]).toEqual([4 * MIB, 4 * MIB - 1]);
  });

  test("is not offered if LVM has scan_lvs enabled", async () => {
    const log = new RecordingLog();
    await writeFile(inGroup("config"), "scan_lvs=1\n");
    const volumes = volumesIn(group, log);
    await volumes.measure();
    expect(volumes.offer).toEqual({});
    expect(JSON.stringify(log.lines)).toContain("set scan_lvs = 0");
  });
});
