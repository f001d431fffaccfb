import { tmpdir } from "node:os";

import { expect, test } from "vitest";

import { spaceOf, readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { df } from "#test/support/disk-space.ts";

test("reports the same file system size as df", async () => {
  expect((await readDiskSpace(tmpdir())).totalBytes).toBe(df(tmpdir()).size);
});

test("multiplies block counts by frsize, falling back to bsize", () => {
  const counted = { blocks: 1000, bavail: 250, bsize: 1024 * 1024 };
  expect(spaceOf({ ...counted, frsize: 4096 })).toEqual({ totalBytes: 4_096_000, freeBytes: 1_024_000 });
  for (const missingFrsize of [{}, { frsize: 0 }]) {
    expect(spaceOf({ ...counted, ...missingFrsize }).totalBytes).toBe(1000 * 1024 * 1024);
  }
});
