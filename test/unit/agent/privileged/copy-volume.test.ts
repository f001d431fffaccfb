import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdtempDisposable, open, readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { expect, test } from "vitest";

const PROGRAM = fileURLToPath(new URL("../../../../agent/privileged/copy-volume.ts", import.meta.url));
const MIB = 1024 * 1024;
const DATA = Buffer.concat([randomBytes(1000), Buffer.alloc(MIB), randomBytes(1000)]);
const PADDED = Buffer.concat([DATA], 2 * MIB);

/** Copies to or from a volume of 2 MiB, one MiB per call, and returns the target's content. */
async function copy(verb: "fill" | "dump", source: Buffer, target: Buffer): Promise<Buffer> {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-copy-"));
  const [from, to] = [join(directory.path, "source"), join(directory.path, "target")];
  await writeFile(from, source);
  await writeFile(to, target);
  await using volume = await open(verb === "fill" ? to : from, "r+");
  for (let progress = "0"; progress !== "done";) {
    const args = [PROGRAM, verb, verb === "fill" ? from : to, "2", progress, "0"];
    const result = spawnSync(process.execPath, args, { stdio: ["ignore", "pipe", "pipe", volume.fd] });
    if (result.status !== 0) throw new Error(String(result.stderr));
    progress = String(result.stdout).trim();
  }
  return await readFile(to);
}

test("a copy that takes several calls keeps every part, in both directions", async () => {
  expect((await copy("fill", DATA, Buffer.alloc(2 * MIB))).equals(PADDED)).toBe(true);
  expect((await copy("dump", PADDED, Buffer.alloc(0))).equals(PADDED)).toBe(true);
});

test("a copy fails if it differs from its source, or does not fit", async () => {
  const stale = Buffer.alloc(2 * MIB).fill("x", 2 * MIB - 1);
  await expect(copy("fill", DATA, stale)).rejects.toThrow("differs from its source at 1 MiB");
  await expect(copy("fill", Buffer.alloc(2 * MIB + 1), stale)).rejects.toThrow("too small for 3 MiB");
});
