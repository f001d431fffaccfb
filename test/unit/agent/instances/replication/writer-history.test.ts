import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { nullIfDamaged, readHistory, writeHistory } from "#agent/instances/replication/writer-history.ts";

const HISTORY = { uuid: "i-1", writers: [{ term: 7, host: "one" }] };

let directory: string;
const file = () => join(directory, "history.json");
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-history-"));
});
afterEach(() => rm(directory, { recursive: true }));

test("writes the format version to the history file", async () => {
  await writeHistory(directory, HISTORY);
  expect(JSON.parse(await readFile(file(), "utf8"))).toEqual({ format: 1, ...HISTORY });
  expect(await readHistory(directory, "i-1")).toEqual(HISTORY);
});

test("reads a 0.3.0 history file, which has no format version", async () => {
  await writeFile(file(), JSON.stringify(HISTORY));
  expect(await readHistory(directory, "i-1")).toEqual(HISTORY);
});

test("rejects a newer format without treating it as damage", async () => {
  await writeFile(file(), '{"format":2}');
  await expect(readHistory(directory, "i-1").catch(nullIfDamaged)).rejects.toThrow("upgrade muster");
});

test.each(["", "null", '{"format":1}'])("treats %j as damaged", async (text) => {
  await writeFile(file(), text);
  await expect(readHistory(directory, "i-1")).rejects.toThrow("is damaged");
  expect(await readHistory(directory, "i-1").catch(nullIfDamaged)).toBeNull();
});
