import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdir, mkdtempDisposable, open, readFile, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import * as fc from "fast-check";
import { expect, test } from "vitest";

import { DiskCopy } from "#agent/instances/backups/disk-copy.ts";

const [KIB, MIB] = [2 ** 10, 2 ** 20];
const SIZE = 8 * MIB + 4 * KIB;
const { signal } = new AbortController();

const change = fc.record({
  fill: fc.constantFrom("hole", 0, 1, 2),
  at: fc.nat(SIZE - 1),
  length: fc.oneof(fc.constant(1), fc.integer({ min: 1, max: 3 * MIB })),
});

test("after any writes and discards, an update makes the copy equal to the disk", async () => {
  const property = fc.asyncProperty(
    fc.array(fc.array(change, { maxLength: 3 }), { maxLength: 4 }),
    async (rounds) => {
      await using directory = await mkdtempDisposable(join(tmpdir(), "muster-disk-copy-"));
      const [disk, path] = [join(directory.path, "disk"), join(directory.path, "copy")];
      await using file = await open(disk, "w+");
      await file.truncate(SIZE);
      await using copy = await DiskCopy.open(disk, path);
      for (const changes of rounds) {
        for (const { fill, at, length } of changes)
          if (fill === "hole")
            execFileSync("fallocate", ["--punch-hole", `--offset=${at}`, `--length=${length}`, disk]);
          else await file.write(Buffer.alloc(Math.min(length, SIZE - at), fill), { position: at });
        await copy.update(signal);
        expect((await readFile(path)).equals(await readFile(disk))).toBe(true);
      }
    },
  );
  await fc.assert(property, { numRuns: 40, endOnFailure: true });
});

test("the holes of a huge disk are neither read nor stored", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-disk-copy-"));
  const [disk, path] = [join(directory.path, "disk"), join(directory.path, "copy")];
  await using file = await open(disk, "w+");
  await file.write("end", 2 ** 42);
  await using copy = await DiskCopy.open(disk, path);
  await copy.update(signal);
  expect(await stat(path)).toMatchObject({ size: 2 ** 42 + 3, blocks: expect.toBeOneOf([1, 8]) });
});

const HAS_XFS = process.getuid?.() === 0 && existsSync("/sbin/mkfs.xfs");

test.runIf(HAS_XFS)(
  "on XFS, which needs root and xfsprogs, each clone is a reflink of the present state",
  async () => {
    await using stack = new AsyncDisposableStack();
    const { path: root } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-disk-copy-")));
    const [disk, path] = [join(root, "xfs/disk"), join(root, "xfs/copy")];
    await mkdir(join(root, "xfs"));
    execFileSync("sh", ["-ec", "truncate -s 400M image; /sbin/mkfs.xfs -q image; mount -o loop image xfs"], {
      cwd: root,
    });
    stack.defer(() => void execFileSync("umount", [join(root, "xfs")]));
    const file = stack.use(await open(disk, "w+"));
    // Two copies of this would not fit.
    await file.write(Buffer.alloc(200 * MIB, 1));
    const copy = stack.use(await DiskCopy.open(disk, path));
    for (const text of ["one", "two"]) {
      await file.write(text, 0);
      expect(await copy.clone()).toBe(true);
      await file.write("new", 0);
      expect((await readFile(path)).subarray(0, 4).toString()).toBe(`${text}\u0001`);
    }
  },
);
