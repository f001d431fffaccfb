import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { withFileContents } from "#agent/cli/configuration/local-files.ts";
import { readManifests } from "#agent/cli/configuration/manifest-merge.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";

async function read(source: string, content: Buffer) {
  await using root = await mkdtempDisposable(join(tmpdir(), "muster-files-"));
  await writeFile(join(root.path, "a.conf"), content);
  await writeFile(join(root.path, "m.yaml"), `scaling_groups: {web: {files: {/etc/a.conf: ${source}}}}`);
  const manifest = await withFileContents(await readManifests([join(root.path, "m.yaml")]));
  return manifest.scaling_groups?.["web"]?.files?.["/etc/a.conf"];
}

test.each([
  ["nothing", Buffer.alloc(0)],
  ["a byte order mark and CRLF", Buffer.from("\uFEFF a\r\n\t \r\n")],
  ["Latin-1", Buffer.from("größe", "latin1")],
  ["UTF-16", Buffer.from("a\n", "utf16le")],
  ["a line of asterisks", Buffer.from(`# ${MASK}${MASK}\n`)],
])("a file beside the manifest with %s keeps its bytes, and does not look masked", async (_what, content) => {
  const json = JSON.stringify(await read("./a.conf", content));
  const { text, base64 = "" } = JSON.parse(json) as Record<string, string | undefined>;
  expect(text === undefined ? Buffer.from(base64, "base64") : Buffer.from(text)).toEqual(content);
  expect(json).not.toContain(MASK);
});

test.each([
  ["b.conf", /m\.yaml:1:45: .*b\.conf cannot be read: no such file/],
  [".", /it is a directory/],
  ["/dev/zero", /is larger than 48 KiB/],
])("the source %s is refused", async (source, message) => {
  await expect(read(source, Buffer.alloc(0))).rejects.toThrow(message);
});
