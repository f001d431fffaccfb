import { Type, type Static } from "typebox";

import { serveDownloads, type Download } from "#agent/lib/downloads.ts";
import { chunksOf } from "#agent/lib/files/read-chunks.ts";
import { defineRpc, StreamTicket } from "#agent/lib/rpc.ts";
import type { ByteSource, FileTransport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { Sha256 } from "#shared/model/images.ts";
import type { FilePosition, ImageStore } from "./image-store.ts";

/** Long enough for a byte stream to replace a connection that has gone silent. */
const STALL_MS = 30_000;

const Bytes = Type.Integer({ minimum: 0 });
/** Without a length, a range ends with its file. */
const FileRange = Type.Object({ checksum: Sha256, offset: Bytes, length: Type.Optional(Bytes) });
const READ = { method: "images.read", request: FileRange, timeoutMs: 15_000, stallMs: STALL_MS };
const WRITE = defineRpc("images.write-stream", "bulk", {
  request: Type.Object({ checksum: Sha256, size: Bytes, offset: Bytes, ticket: StreamTicket }),
  response: Type.Boolean(),
});

interface Deps {
  readonly transport: FileTransport;
  readonly store: ImageStore;
}

/** Consecutive bytes of an image file, to be written within `timeoutMs`. */
export interface Upload extends FilePosition {
  readonly checksum: string;
  readonly source: ByteSource;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Reads and writes the image files of one host, which may be this one. */
export class ImageTransfer {
  /** Rejects with `not_found` if the host lacks the file. */
  readonly open: Download<Static<typeof FileRange>>;
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
    const { transport, store } = deps;
    this.open = serveDownloads(transport, READ, async ({ checksum, offset, length }) => {
      const size = await store.sizeOf(checksum);
      const source: ByteSource = (signal) => chunksOf(store.pathOf(checksum), signal, offset, length);
      return size === null ? null : { size, source };
    });
    WRITE.handle(transport, ({ checksum, ticket, ...position }, from, signal) =>
      store.writeAll(checksum, position, transport.streams.read(from, ticket, { stallMs: STALL_MS, signal })),
    );
  }

  /** Returns whether the host now has the whole file on disk. */
  async write(peer: MemberId, upload: Upload): Promise<boolean> {
    const { transport, store } = this.#deps;
    const { checksum, size, offset, source, signal } = upload;
    if (peer === transport.self) return store.writeAll(checksum, upload, source(signal));
    using offer = transport.streams.offer(peer, source);
    return await WRITE.call(transport, peer, { checksum, size, offset, ticket: offer.ticket }, upload);
  }
}
