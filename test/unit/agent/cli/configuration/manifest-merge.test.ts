import { mkdir, mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import { readManifests } from "#agent/cli/configuration/manifest-merge.ts";

/** Reads the texts as the files `0/m.yaml`, `1/m.yaml` and so on. */
async function read(...texts: readonly string[]) {
  await using root = await mkdtempDisposable(join(tmpdir(), "muster-manifests-"));
  using stderr = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  for (const [at, text] of texts.entries()) {
    await mkdir(`${root.path}/${at}`);
    await writeFile(`${root.path}/${at}/m.yaml`, text);
  }
  const merged = await readManifests(texts.map((_, at) => `${root.path}/${at}/m.yaml`));
  return { ...merged, notes: stderr.mock.calls.map(([line]) => String(line).replace(`${root.path}/`, "")) };
}

test("a later file adds objects, fields and variables, and says what it overrides", async () => {
  const { manifest, notes, locate } = await read(
    "instances: {db: {image: a}, web: {image: a, vcpus: 1, env: {A: x, B: {secret: s}}}}",
    "instances: {new: {image: b}, db: , web: {image: a, vcpus: 2, env: {B: {database: d}}}}",
  );
  expect(manifest.instances).toEqual({
    db: { image: "a" },
    new: { image: "b" },
    web: { image: "a", vcpus: 2, env: { A: "x", B: { database: "d" } } },
  });
  expect(notes).toEqual([
    "muster: note: 1/m.yaml:1:59: instances.web.vcpus: overrides an earlier file\n",
    "muster: note: 1/m.yaml:1:68: instances.web.env.B: overrides an earlier file\n",
  ]);
  expect(locate({ path: ["instances", "db", "image"], rule: "" })).toContain("/0/m.yaml:1:25");
});

test("settings merge whether they are dotted or nested", async () => {
  const { manifest } = await read(
    "settings: {log: {level: warn, format: json}, raft.tick_ms: 50, backup.interval_h: 0}",
    "settings: {log.level: debug, raft: {tick_ms: 60}}",
  );
  expect(manifest.settings).toEqual({
    "log.level": "debug",
    log: { format: "json" },
    raft: { tick_ms: 60 },
    "backup.interval_h": 0,
  });
});

test("a path is relative to the file that has it", async () => {
  const { directoryOf } = await read("images: {os: {file: disk}}", "images: {os: {kernel: linux}}");
  expect(["file", "kernel"].map((field) => directoryOf(["images", "os", field]).at(-1))).toEqual(["0", "1"]);
});

test.each(["[1G]", "[1G, {name: other, size: 1G}]"])("a later file cannot drop a disk: %s", async (disks) => {
  await expect(
    read("instances: {db: {disks: [1G, {name: data, size: 1G}]}}", `instances: {db: {disks: ${disks}}}`),
  ).rejects.toThrow("must repeat all its entries");
});

test.each([
  ["a list", `settings: {a: &a [${"[],".repeat(2000)}], b: [${"*a,".repeat(2000)}]}`],
  ["a text", `settings: {a: &a ${"x".repeat(30_000)}, b: [${"*a,".repeat(100)}]}`],
  ["a merged map", `settings: {a: &a {k: ${"x".repeat(30_000)}}, b: {<<: [${"*a,".repeat(100)}]}}`],
])("aliases of %s are refused before they are expanded", async (_, text) => {
  await expect(read(text)).rejects.toThrow(/m.yaml:1:\d+: aliases expand the file beyond 1024 KiB/);
});

test("checking stops at the twentieth unknown key", async () => {
  await expect(read(Array.from({ length: 100 }, (_, n) => `key${n}: 1\n`).join(""))).rejects.toThrow(
    "m.yaml:20:1",
  );
});
