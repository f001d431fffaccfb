import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { ImageDirectories } from "#agent/instances/images/image-directories.ts";

const FILES = [{ name: "app", checksum: "a".repeat(64) }];

test("a prepared image serves a later instance without a fetch, and is unused only after its time", async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), "muster-prepared-"));
  await writeFile(join(root.path, "app"), "program");
  let fetches = 0;
  const fetch = async (): Promise<string> => {
    fetches += 1;
    return join(root.path, "app");
  };
  using directories = new ImageDirectories(fetch, join(root.path, "unpacked"));
  const { signal } = new AbortController();
  await directories.prepare(FILES, 1000, signal);
  expect(await directories.unused(() => false, 1000)).toEqual([]);
  expect(await directories.unused(() => false, 1001)).toHaveLength(1);
  await directories.provide("i-1", FILES, signal);
  expect(fetches).toBe(1);
});
