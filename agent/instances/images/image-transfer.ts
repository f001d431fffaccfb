import { Type } from "typebox";

import { chunksOf } from "#agent/lib/files/read-chunks.ts";
import { ASKS_FOR_STREAM, defineRpc, GRANTS_STREAM, StreamTicket } from "#agent/lib/rpc.ts";
import type { FileChunk } from "#agent/ports/images.ts";
import type { ByteSource, FileTransport } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ImageChunk, Sha256 } from "#shared/model/images.ts";
import { Nullable } from "#shared/model/nullable.ts";
import type { FilePosition, ImageStore } from "./image-store.ts";

/** Includes the fsync of a whole file after its last chunk. */
export const WRITE_TIMEOUT_MS = 120_000;
const READ_TIMEOUT_MS = 15_000;
/** Long enough for a byte stream to replace a connection that has gone silent. */
const STALL_MS = 30_000;
/** Reading at this offset returns only a file's size. */
export const PAST_THE_END = Number.MAX_SAFE_INTEGER;

const Bytes = Type.Integer({ minimum: 0 });
const READ = defineRpc("images.read", "bulk", {
  request: Type.Object({ checksum: Sha256, offset: Bytes, ...ASKS_FOR_STREAM }),
  response: Nullable(Type.Object({ ...ImageChunk.properties, ...GRANTS_STREAM })),
});
const WRITE_STREAM = defineRpc("images.write-stream", "bulk", {
  request: Type.Object({ checksum: Sha256, size: Bytes, offset: Bytes, ticket: StreamTicket }),
  response: Type.Boolean(),
});
/** The only write that 0.4.0 knows. */
const WRITE_CHUNK = defineRpc("images.write", "bulk", {
  request: Type.Object({ checksum: Sha256, chunk: ImageChunk }),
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
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
    const { transport, store } = deps;
    const { streams } = transport;
    READ.handle(transport, async ({ checksum, offset, stream }, from) => {
      if (!stream || !streams) return store.read(checksum, offset);
      const found = await store.read(checksum, PAST_THE_END);
      if (found === null) return null;
      const { ticket } = streams.offer(from, (signal) => chunksOf(store.pathOf(checksum), signal, offset));
      return { ...found, offset, ticket };
    });
    WRITE_CHUNK.handle(transport, ({ checksum, chunk }) => store.write(checksum, chunk));
    if (streams)
      WRITE_STREAM.handle(transport, ({ checksum, ticket, ...position }, from, signal) =>
        store.writeAll(checksum, position, streams.read(from, ticket, { stallMs: STALL_MS, signal })),
      );
  }

  /** Returns null if the host lacks the file. */
  readChunk(
    peer: MemberId,
    checksum: string,
    offset: number,
    signal: AbortSignal,
  ): Promise<FileChunk | null> {
    const { transport, store } = this.#deps;
    return peer === transport.self
      ? store.read(checksum, offset)
      : READ.call(transport, peer, { checksum, offset }, { timeoutMs: READ_TIMEOUT_MS, signal });
  }

  /** Opens a file at an offset. Returns null if the host lacks it. */
  async open(
    peer: MemberId,
    checksum: string,
    offset: number,
    signal: AbortSignal,
  ): Promise<{ readonly size: number; readonly content: AsyncIterable<Uint8Array> } | null> {
    const { transport, store } = this.#deps;
    const { streams } = transport;
    if (peer === transport.self) {
      const found = await store.read(checksum, PAST_THE_END);
      return found && { size: found.size, content: chunksOf(store.pathOf(checksum), signal, offset) };
    }
    const request = { checksum, offset, stream: streams !== undefined };
    const first = await READ.call(transport, peer, request, { timeoutMs: READ_TIMEOUT_MS, signal });
    if (first === null) return null;
    const content =
      streams && first.ticket
        ? streams.read(peer, first.ticket, { stallMs: STALL_MS, signal })
        : this.#readChunks(peer, checksum, first, signal);
    return { size: first.size, content };
  }

  /** Returns whether the host now has the whole file on disk. */
  async write(peer: MemberId, upload: Upload): Promise<boolean> {
    const { transport, store } = this.#deps;
    const { checksum, size, offset, source, timeoutMs, signal } = upload;
    if (peer === transport.self) return store.writeAll(checksum, upload, source(signal));
    if (transport.streams) {
      using offer = transport.streams.offer(peer, source);
      const request = { checksum, size, offset, ticket: offer.ticket };
      try {
        return await WRITE_STREAM.call(transport, peer, request, { timeoutMs, signal });
      } catch (error) {
        const isUnknownMethod = error instanceof AppError && error.kind === "peer_refused";
        if (!isUnknownMethod) throw error;
      }
    }
    return this.#writeChunks(peer, upload);
  }

  async *#readChunks(
    peer: MemberId,
    checksum: string,
    first: FileChunk,
    signal: AbortSignal,
  ): AsyncGenerator<Buffer> {
    for (let { offset, data } = first; data !== "";) {
      const bytes = Buffer.from(data, "base64");
      yield bytes;
      offset += bytes.length;
      data = (await this.readChunk(peer, checksum, offset, signal))?.data ?? "";
    }
  }

  async #writeChunks(peer: MemberId, { checksum, size, offset, source, signal }: Upload): Promise<boolean> {
    const options = { timeoutMs: WRITE_TIMEOUT_MS, signal };
    let at = offset;
    for await (const bytes of source(signal)) {
      const chunk = { size, offset: at, data: Buffer.from(bytes).toString("base64") };
      if (await WRITE_CHUNK.call(this.#deps.transport, peer, { checksum, chunk }, options)) return true;
      at += bytes.length;
    }
    return false;
  }
}
