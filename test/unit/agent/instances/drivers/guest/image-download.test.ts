import { hash } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readdir, readFile, rm, stat } from "node:fs/promises";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gzipSync } from "node:zlib";

import { expect, onTestFinished, test, vi } from "vitest";

import { ImageCache } from "#agent/instances/drivers/guest/image-cache.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const DISK_BYTES = 12 * 1024 * 1024;
const checksum = hash("sha256", "image");

async function serve(address: string, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, address);
  onTestFinished(() => void server.close());
  await once(server, "listening");
  return `http://${address}:${(server.address() as AddressInfo).port}`;
}

/** Downloads an image onto a small simulated disk from an HTTP server that runs `listener`. */
async function download(listener: RequestListener): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), "muster-images-"));
  onTestFinished(() => rm(directory, { recursive: true }));
  const space = async () => ({
    totalBytes: DISK_BYTES,
    freeBytes: DISK_BYTES - (await stat(join(directory, `${checksum}.coming`))).size,
  });
  using images = new ImageCache({ clock: new FakeClock(), space }, { directory });
  try {
    const source = await serve("127.0.0.2", listener);
    return await readFile(await images.find({ source, checksum }, new AbortController().signal), "utf8");
  } finally {
    expect(await readdir(directory)).not.toContain(`${checksum}.coming`);
  }
}

test("follows a same-server redirect and decodes the content encoding", async () => {
  const image = download(({ url }, out) => {
    if (url === "/") out.writeHead(302, { location: "mirror" }).end();
    else out.writeHead(200, { "content-encoding": "gzip" }).end(gzipSync("image"));
  });
  expect(await image).toBe("image");
});

test.each(["127.0.0.1", "localhost"])("a redirect to a local service at %s is refused", async (host) => {
  const service = vi.fn<RequestListener>((_, out) => void out.end("image"));
  const location = (await serve("127.0.0.1", service)).replace("127.0.0.1", host);
  await expect(download((_, out) => out.writeHead(302, { location }).end())).rejects.toThrow(
    "a local or reserved address",
  );
  expect(service).not.toHaveBeenCalled();
});

test.each<[string, RequestListener, string]>([
  ["redirects in a loop", (_, out) => out.writeHead(302, { location: "/" }).end(), "more than 20 times"],
  ["declares too much", (_, out) => out.end(Buffer.alloc(DISK_BYTES)), "exceeds the 11 MiB"],
  ["streams too much", (_, out) => out.writeHead(200).end(Buffer.alloc(DISK_BYTES)), "exceeds the 5 MiB"],
  ["disconnects", (_, out) => out.write("ima", () => out.destroy()), "cannot be fetched"],
])("a download fails when the server %s", async (_what, listener, message) => {
  await expect(download(listener)).rejects.toThrow(message);
});
