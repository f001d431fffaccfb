import { randomBytes } from "node:crypto";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { Type } from "typebox";
import { beforeEach, describe, expect, test } from "vitest";

import { STREAM_BUFFER_BYTES_MAX } from "#agent/cluster/mesh/stream-channel.ts";
import { serveDownloads, type Download } from "#agent/lib/downloads.ts";
import { chunksOf, joinChunks } from "#agent/lib/files/read-chunks.ts";
import { TcpRelay } from "#test/support/tcp-relay.ts";
import { CLUSTER, MeshHarness, untilMeshed } from "./harness.ts";

const CONTENT = randomBytes(STREAM_BUFFER_BYTES_MAX + 4_000_000);
const Range = Type.Object({ name: Type.String(), offset: Type.Integer(), length: Type.Integer() });
const SPEC = { method: "files", request: Range, timeoutMs: 30_000, stallMs: 30_000 };
const WHOLE = { name: "file", offset: 0, length: CONTENT.length };
const { signal } = new AbortController();
let download: Download<Type.Static<typeof Range>>;
let peers: Record<"this" | "another", string>;
let relay: TcpRelay;
let path: string;

beforeEach(async () => {
  const stack = new AsyncDisposableStack();
  const directory = await mkdtemp(join(tmpdir(), "muster-downloads-"));
  stack.defer(() => rm(directory, { recursive: true }));
  path = join(directory, "file");
  await writeFile(path, CONTENT);
  const harness = stack.use(new MeshHarness());
  const [{ mesh: sender }, { mesh: reader }] = [await harness.add(), await harness.add()];
  for (const mesh of [sender, reader]) {
    mesh.setCluster(CLUSTER);
    download = serveDownloads(mesh, SPEC, async ({ name, offset, length }) =>
      name === "file"
        ? { size: CONTENT.length, source: (ended) => chunksOf(path, ended, offset, length) }
        : null,
    );
  }
  relay = stack.use(await TcpRelay.start(Number(sender.listenAddrs()[0]?.split("/")[4])));
  sender.replicas([{ peer: reader.self, meshAddrs: [] }]);
  reader.replicas([{ peer: sender.self, meshAddrs: [`/ip4/127.0.0.1/tcp/${relay.port}`] }]);
  await untilMeshed(harness.nodes);
  peers = { this: reader.self, another: sender.self };
  return () => stack.disposeAsync();
});

describe.each(["this", "another"] as const)("a download from %s host", (host) => {
  test("has the requested range, and the size of the whole file", async () => {
    const { size, content } = await download(peers[host], { ...WHOLE, offset: 7, length: 300_000 }, signal);
    expect(size).toBe(CONTENT.length);
    expect((await joinChunks(content, Infinity)).equals(CONTENT.subarray(7, 300_007))).toBe(true);
  });

  test("of a missing file is refused", async () => {
    const missing = download(peers[host], { ...WHOLE, name: "other" }, signal);
    await expect(missing).rejects.toMatchObject({ kind: "not_found" });
  });
});

test("a download resumes after its connections broke, and takes nothing from a file that replaced its own", async () => {
  const chunks: Buffer[] = [];
  for await (const chunk of (await download(peers.another, WHOLE, signal)).content) {
    if (chunks.push(Buffer.from(chunk)) > 1) continue;
    await rm(path);
    await writeFile(path, Buffer.alloc(CONTENT.length));
    relay.breakAll();
  }
  expect(Buffer.concat(chunks).equals(CONTENT)).toBe(true);
});
