import { Type, type Static, type TSchema } from "typebox";

import type { ByteContent, ByteSource, FileTransport } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { Nullable } from "#shared/model/nullable.ts";
import * as level6 from "./level-6/downloads.ts";
import { defineRpc, StreamTicket } from "./rpc.ts";

// A download is one request, which names and authorizes the content, and one stream of `ByteStreams`, which carries it.
// The stream resumes on the same open source. The receiver must verify content that may change while it is read.

const Grant = Type.Object({ size: Type.Optional(Type.Integer({ minimum: 0 })), ticket: StreamTicket });

interface DownloadSpec<Request extends TSchema> {
  readonly method: string;
  readonly request: Request;
  /** How long the request may take, and how long the stream may then deliver nothing. */
  readonly timeoutMs: number;
  readonly stallMs: number;
}

/** Opens content on a member, even this one. `size` is that of the whole file, or 0 if the sender gives none. */
export type Download<Request> = (
  peer: MemberId,
  request: Request,
  signal: AbortSignal,
) => Promise<{ readonly size: number; readonly content: ByteContent }>;

/** Lets members download what `open` grants them. If it returns null, their download rejects with `not_found`. */
export function serveDownloads<Request extends TSchema>(
  transport: FileTransport,
  { method, request, timeoutMs, stallMs }: DownloadSpec<Request>,
  open: (body: Static<Request>, from: MemberId) => Promise<{ size?: number; source: ByteSource } | null>,
): Download<Static<Request> & object> {
  defineRpc(method, "bulk", { request }).handle(transport, async (body, from, signal) => {
    const file = await open(body, from);
    if (file === null) return null;
    const { size, source } = file;
    if (level6.asksForChunk(body)) return { size, ...(await level6.chunkOf(method, body, source(signal))) };
    return { ...level6.RESPONSE_FIELDS, size, ticket: transport.streams.offer(from, source).ticket };
  });
  const rpc = defineRpc(method, "bulk", { response: Nullable(Grant) });
  return async (peer, body, signal) => {
    const asked = { ...body, ...level6.requestFields(), stream: true };
    const file = await (peer === transport.self
      ? open(body, peer)
      : rpc.call(transport, peer, asked, { timeoutMs, signal }));
    if (file === null) throw new AppError("not_found", { what: "the file" });
    const content =
      "source" in file ? file.source(signal) : transport.streams.read(peer, file.ticket, { stallMs, signal });
    return { size: file.size ?? 0, content };
  };
}
