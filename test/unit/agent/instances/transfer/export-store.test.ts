import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { Exports } from "#agent/instances/transfer/export-store.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";

let directory: string;
let exports: Exports;
/** Content of the instance's disk. Null makes the transfer fail midway. */
let content: string | null;
let refusal: string | null;

beforeEach(async () => {
  refusal = null;
  directory = await mkdtemp(join(tmpdir(), "muster-exports-"));
  const log = withHosts(1);
  const disks = [{ uuid: "d-1", name: null, size: 64 }];
  log.must({
    type: "instance.create",
    ...makeInstanceSpec(1, { disk_template: "file", disks }),
    nics: [],
    host: "peer-1",
  });
  exports = new Exports(
    {
      registry: { state: log.state, submit: () => Promise.reject(new Error("nothing is to be told")) },
      transfers: {
        download: async (_desired, _source, { into }) => {
          await rm(into, { recursive: true, force: true });
          await mkdir(into);
          await writeFile(join(into, "disk-d-1"), content ?? "half");
          if (content === null) throw new Error("the host is gone");
        },
      },
      directoryOf: (uuid) => join(directory, uuid),
      hold: () => Promise.reject(new Error("nothing is to stand still here")),
      ownerOf: async () => null,
    },
    { directory, dataDir: directory, refusal: () => refusal },
  );
});
afterEach(() => rm(directory, { recursive: true }));

const write = () =>
  exports.write({
    job: 1,
    params: { uuid: "i-1", from: "peer-1" },
    signal: new AbortController().signal,
    appendLog: vi.fn<() => void>(),
  });
const disk = () => readFile(join(exports.directoryOf("web1.example.com"), "disk-d-1"), "utf8");

test("an export replaces the previous one; a failed export keeps it and leaves no files behind", async () => {
  content = "first";
  await write();
  content = "second";
  await write();
  expect(await disk()).toBe("second");
  content = null;
  await expect(write()).rejects.toThrow("the host is gone");
  expect(await disk()).toBe("second");
  expect(await readdir(directory)).toEqual(["web1.example.com"]);
  expect(await exports.list()).toHaveLength(1);
});

test("an export replaces one of an older version, but not another cluster's or other files", async () => {
  content = "first";
  await write();
  const path = join(exports.directoryOf("web1.example.com"), "instance.json");
  const manifest = JSON.parse(await readFile(path, "utf8")) as object;
  content = "second";
  await writeFile(path, JSON.stringify({ ...manifest, cluster: "another" }));
  await expect(write()).rejects.toThrow("move it away");
  await rm(path);
  await expect(write()).rejects.toThrow("move it away");
  expect(await disk()).toBe("first");
  await writeFile(path, JSON.stringify({ ...manifest, cluster: undefined, settings: undefined }));
  await write();
  expect(await disk()).toBe("second");
});

test("a host that has rejected its exports_path stores no export", async () => {
  [content, refusal] = ["data", "instance exports are disabled"];
  await expect(write()).rejects.toThrow("instance exports are disabled");
  expect(await readdir(directory)).toEqual([]);
});
