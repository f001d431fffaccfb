import { setImmediate } from "node:timers/promises";

import { expect, test } from "vitest";

import { S3Inventory } from "#agent/lib/backup-store/s3-inventory.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const { signal } = new AbortController();
const DIRECTORIES = ["2026-01-01T000000Z-a", "postgres", "2026-02-01T000000Z-b", "images"];

test.each([
  [1000, 3],
  [1001, 2],
])(
  "three listings of %i objects, the last one ten minutes later, scan the backups %i times",
  async (count, scans) => {
    const [clock, prefixes] = [new FakeClock(), [] as string[]];
    const listObjects = async (prefix: string) => {
      prefixes.push(prefix);
      return Array.from({ length: count }, (_, n) => ({
        name: `${n}`,
        atMs: 0,
        bytes: 0,
        etag: "",
        storageClass: "",
      }));
    };
    const inventory = new S3Inventory({ clock, listObjects });
    for (const waitMs of [0, 1000, 600_000]) {
      clock.advanceSync(waitMs);
      expect((await inventory.objectsOf(DIRECTORIES, signal)).size).toBe(count);
      await setImmediate();
    }
    expect(prefixes).toEqual(Array.from({ length: scans }, () => "2026-0"));
  },
);
