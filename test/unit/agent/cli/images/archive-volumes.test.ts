import { execFileSync } from "node:child_process";
import { mkdir, mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

import { expect, test } from "vitest";

import { LocalImageFiles } from "#agent/cli/images/image-files.ts";

const CONFIG = { config: { Volumes: { "/logs": {}, "/data": {} } } };
const indexOf = (name: string) => ({ manifests: [{ digest: `sha256:${name}` }] });
const BLOBS = { "blobs/sha256/m": { config: { digest: "sha256:c" } }, "blobs/sha256/c": CONFIG };
const FOUND = ["/data", "/logs"];

test.each<[string, string[] | undefined, Record<string, unknown>, string[]]>([
  ["an OCI layout", FOUND, { "index.json": indexOf("m"), ...BLOBS }, ["."]],
  [
    "a nested index",
    FOUND,
    { "index.json": indexOf("i"), "blobs/sha256/i": indexOf("m"), ...BLOBS },
    ["-z", "."],
  ],
  [
    "docker save",
    FOUND,
    { "manifest.json": [{ Config: "c.json" }], "c.json": CONFIG },
    ["manifest.json", "c.json"],
  ],
  ["a root file system", undefined, { "manifest.json": null, "index.json": 1, "bin/sh": "" }, ["."]],
])("the archive of %s has the VOLUMEs %j", async (_what, volumes, contents, args) => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-archive-"));
  const tree = join(directory.path, "tree");
  for (const [name, value] of Object.entries(contents)) {
    await mkdir(dirname(join(tree, name)), { recursive: true });
    await writeFile(join(tree, name), JSON.stringify(value));
  }
  execFileSync("tar", ["-cf", "../box.tar", ...args], { cwd: tree });
  await using files = new LocalImageFiles(directory.path);
  expect((await files.describeImage({ kind: "container", file: "box.tar" })).volumes).toEqual(volumes);
});
