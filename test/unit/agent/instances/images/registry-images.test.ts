import { createHash } from "node:crypto";
import { existsSync, mkdtempSync, readFileSync, rmSync, utimesSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { RegistryImages } from "#agent/instances/images/registry-images.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

const { signal } = new AbortController();
let cluster: ManifestCluster;
let images: RegistryImages;
let directory: string;

const checksumOf = (text: string): string => createHash("sha256").update(text).digest("hex");
const pathOf = (text: string): string => join(directory, "image-files", checksumOf(text));
const upload = (text: string) =>
  images.files.write(checksumOf(text), { size: text.length, offset: 0, data: btoa(text) });

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "muster-images-"));
  cluster = await ManifestCluster.start();
  await cluster.apply({ instances: { web: { image: "dummy+one" } } });
  const { registry, clock } = cluster.api;
  // The other hosts acknowledge every chunk.
  const transport = {
    self: instanceNamed(cluster.state, "web")?.host ?? "",
    request: async () => true,
    streams: new FakeStreams(),
    onRequest: () => {},
  };
  images = new RegistryImages(
    { registry, clock, transport, membership: { isAlive: () => true }, log: new RecordingLog() },
    directory,
  );
});
afterEach(async () => {
  await images[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
  rmSync(directory, { recursive: true });
});

test("only old files without an image are removed, and never what an instance was started with", async () => {
  const add = (name: string) =>
    cluster.api.registry.submit(
      {
        type: "image.add",
        name,
        version: 1,
        definition: { kind: "process", file: { name, checksum: checksumOf(name) } },
      },
      { by: "agent" },
    );
  for (const text of ["named", "running", "abandoned", "fresh"]) await upload(text);
  for (const text of ["named", "running", "abandoned"]) utimesSync(pathOf(text), 0, 0);
  utimesSync(pathOf("fresh"), new Date(), new Date(cluster.api.clock.now()));
  await Promise.all([add("named"), add("running")]);
  const mounted = await images.directoryFor(
    instanceNamed(cluster.state, "web")?.uuid ?? "",
    "running+1",
    signal,
  );
  const orphaned = await images.directoryFor("deleted-instance", "named+1", signal);
  await cluster.send("DELETE", "images/running");

  images.start();
  const remaining = () =>
    ["named", "running", "abandoned", "fresh"].filter((text) => existsSync(pathOf(text)));
  await vi.waitFor(() => expect(remaining()).toEqual(["named", "fresh"]));
  expect([readFileSync(join(mounted ?? "", "running"), "utf8"), existsSync(orphaned ?? "/")]).toEqual([
    "running",
    false,
  ]);
});

test("a VM that brings its disk needs only its kernel prepared, and a new one also its disk image", async () => {
  await upload("kernel");
  const kernel = { name: "vmlinuz", checksum: checksumOf("kernel") };
  const file = { name: "disk", checksum: checksumOf("disk"), url: "http://127.0.0.1:1/disk" };
  const definition = { kind: "vm", kernel, file } as const;
  await cluster.api.registry.submit(
    { type: "image.add", name: "vm", version: 1, definition },
    { by: "agent" },
  );

  await images.prepare("vm+1", { isInstalled: true }, signal);
  await expect(images.prepare("vm+1", {}, signal)).rejects.toThrow("is a local or reserved address");
  rmSync(pathOf("kernel"));
  const prepared = await images.directoryFor("moved-instance", "vm+1", signal);
  expect(readFileSync(join(prepared ?? "", "kernel"), "utf8")).toBe("kernel");
});

test("a URL from the registry cannot reach this host's own services", async () => {
  const file = { checksum: checksumOf("a"), url: "http://127.0.0.1:1/a" };
  await expect(images.fetch(file, signal)).rejects.toThrow("is a local or reserved address");
});
