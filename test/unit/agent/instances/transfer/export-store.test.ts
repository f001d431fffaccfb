import { cp, mkdir, mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { Exports } from "#agent/instances/transfer/export-store.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";

let directory: string;
let exports: Exports;
let registry: LocalRegistry;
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
    ...makeInstanceSpec(1, { disk_template: "file", disks, env: { OSP_KEY: "hunter2" }, tags: ["blue"] }),
    nics: [],
    host: "peer-1",
  });
  const copy = makeInstanceSpec(2, { disk_template: "file", disks: [{ uuid: "d-2", name: null, size: 64 }] });
  log.must({ type: "instance.create", ...copy, nics: [], host: "peer-1" });
  registry = new LocalRegistry({ clock: new FakeClock() });
  registry.replace(log.state);
  exports = new Exports(
    {
      registry,
      cipher: TEST_CIPHER,
      transfers: {
        download: async ({ kind, of }, _source, { into }) => {
          await rm(into, { recursive: true, force: true });
          if (kind === "export") return cp(exports.directoryOf(of), into, { recursive: true });
          await mkdir(into);
          await writeFile(join(into, "disk-d-1"), content ?? "half");
          if (content === null) throw new Error("the host is gone");
        },
      },
      storage: { directoryOf: ({ uuid }) => join(directory, uuid), retire: () => expect.unreachable() },
      hold: async () => new DisposableStack(),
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

/** Imports the export into the second instance, and returns the job's log. */
async function read(): Promise<string[]> {
  const log: string[] = [];
  const params = { uuid: "i-2", export: "web1.example.com", from: "peer-1" };
  await exports.read({
    job: 2,
    params,
    signal: new AbortController().signal,
    appendLog: (line) => log.push(line),
  });
  return log;
}

test("an import restores variables and tags, which the host does not report", async () => {
  content = "data";
  await write();
  expect(JSON.stringify(await exports.list())).not.toMatch(/hunter2|blue/);
  expect(await read()).toEqual([]);
  expect(registry.state.instances.get("i-2")).toMatchObject({
    env: { OSP_KEY: TEST_CIPHER.encrypt("hunter2") },
    tags: ["blue"],
  });
});

test("an export of 0.4.0 is imported, and the job says what it lacks", async () => {
  content = "data";
  await write();
  const hardware = { memory: { min: 128, max: 128 }, vcpus: 1, spindles: 1, disks: [64], networks: [] };
  const saved = { files: ["d-1"], params: { a: "b" }, settings: { tags: "blue" } };
  const manifest = {
    name: "web1.example.com",
    system: "web",
    kind: "process",
    diskTemplate: "file",
    ...hardware,
    ...saved,
  };
  await writeFile(join(exports.directoryOf("web1.example.com"), "instance.json"), JSON.stringify(manifest));
  expect(await read()).toEqual([
    "The export does not record environment variables: check them.",
    "tags: blue in the export, not set now",
  ]);
  expect(registry.state.instances.get("i-2")?.params).toEqual({ a: TEST_CIPHER.encrypt("b") });
});
