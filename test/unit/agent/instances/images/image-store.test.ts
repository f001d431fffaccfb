import { createHash } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { ImageStore } from "#agent/instances/images/image-store.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const TEXT = "0123456789";
const CHECKSUM = createHash("sha256").update(TEXT).digest("hex");

let directory: string;
let clock: FakeClock;
let store: ImageStore;

const write = (offset: number, text: string, size = TEXT.length) =>
  store.writeAll(CHECKSUM, { size, offset }, [Buffer.from(text)]);

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "muster-image-store-"));
  clock = new FakeClock();
  store = new ImageStore({ clock, space: async () => ({ freeBytes: 1000, totalBytes: 1000 }) }, directory);
});
afterEach(() => rmSync(directory, { recursive: true }));

test("a file appears only when complete, even if chunks repeat or overlap", async () => {
  expect([await write(0, "0123"), await write(0, "0123"), await write(2, "23456")]).toEqual([
    false,
    false,
    false,
  ]);
  expect(await store.has(CHECKSUM)).toBe(false);
  expect([await write(7, "789"), await write(0, "0")]).toEqual([true, true]);
  expect(readFileSync(store.pathOf(CHECKSUM), "utf8")).toBe(TEXT);
});

test("wrong content is discarded, and the right one can follow", async () => {
  await expect(write(0, "9876543210")).rejects.toThrow("does not match the checksum");
  expect(readdirSync(directory)).toEqual([]);
  expect(await write(0, TEXT)).toBe(true);
});

test("a gap, surplus bytes and a file beyond the free space are refused", async () => {
  await expect(write(0, "0", 1000)).rejects.toThrow("lacks the space");
  await write(0, "01");
  await expect(write(3, "3")).rejects.toThrow("interrupted");
  await expect(write(2, TEXT)).rejects.toThrow("longer than announced");
});

test("an abandoned transfer starts over, since its partial file may have been removed", async () => {
  await write(0, "01234");
  await clock.advance(3_600_000);
  await store.remove(`${store.pathOf(CHECKSUM)}.partial`);
  expect(await write(0, TEXT)).toBe(true);
  expect(readFileSync(store.pathOf(CHECKSUM), "utf8")).toBe(TEXT);
});
