import { appendFile, link, mkdtemp, rename, rm, symlink, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { readOutput } from "#agent/telemetry/issues/workload-output.ts";
import { parseHelperRequest } from "#agent/privileged/request-validation.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { LOG_BYTES_MAX } from "#shared/lib/limits.ts";

let directory: string;
let file: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-output-"));
  file = join(directory, "output.log");
});
afterEach(() => rm(directory, { recursive: true }));

const read = (cursor = "", privileged: Privileged | null = null) =>
  readOutput({ directory, unit: "database-shop" }, { lines: 2, cursor }, privileged);

test("returns the last lines, then follows the file across truncation and rotation", async () => {
  expect(await read()).toEqual({ text: "", cursor: "" });
  await writeFile(file, "1\n2\n3\n");
  let chunk = await read();
  const texts = [chunk.text];
  for (const mutate of [
    async () => undefined,
    () => appendFile(file, "4\n5\n6\n"),
    () => truncate(file).then(() => appendFile(file, "7\n")),
    () => rename(file, `${file}.1`).then(() => writeFile(file, "8\n9\n")),
  ]) {
    await mutate();
    chunk = await read(chunk.cursor);
    texts.push(chunk.text);
  }
  expect(texts).toEqual(["2\n3\n", "", "4\n5\n6\n", "7\n", "8\n9\n"]);
});

test("splits large output into chunks at character boundaries", async () => {
  await writeFile(file, "");
  const { cursor } = await read();
  const largeText = "ää\n".repeat(LOG_BYTES_MAX / 4);
  await appendFile(file, largeText);
  const first = await read(cursor);
  expect(first.text.length).toBeLessThan(largeText.length);
  expect(first.text + (await read(first.cursor)).text === largeText).toBe(true);
});

test.each([symlink, link])("rejects a link in place of the output file", async (make) => {
  await writeFile(join(directory, "key"), "secret");
  await make(join(directory, "key"), file);
  await expect(read()).rejects.toThrow("the path is not a regular file");
});

test("reads a systemd unit's journal through the root helper", async () => {
  await writeFile(file, "of its last end\n");
  const journal: Privileged = async (order) =>
    parseHelperRequest(JSON.stringify(order)).do === "tell" && "after" in order && order.after === ""
      ? { output: "a\n", cursor: "s=1;i=2" }
      : {};
  expect(await read("", journal)).toEqual({ text: "a\n", cursor: "s=1;i=2" });
  expect(await read("s=1;i=2", journal)).toEqual({ text: "", cursor: "s=1;i=2" });
  await expect(read("s=1 --merge", journal)).rejects.toThrow("bad journal cursor");
  expect((await read("", async () => ({}))).text).toBe("of its last end\n");
});
