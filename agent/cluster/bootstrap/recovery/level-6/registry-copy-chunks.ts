import { Type, type Static } from "typebox";

import { Base64 } from "#agent/cluster/bootstrap/protocol/field-schemas.ts";
import { receiveResponse } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import type { PackedCopy } from "#agent/cluster/bootstrap/protocol/registry-copy-compression.ts";
import { CopyGrant, PACKED_BYTES_MAX } from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import { AppError, isPeerLost } from "#shared/errors/app-error.ts";

// Agents of 0.6.0 move the registry in base64 chunks on the join channel. A recovery during the upgrade must get the
// newest copy from either version, or it would lose the writes that the others lack.

const CHUNK_BYTES = 45 * 1024;

export const ChunkPull = Type.Object({ offset: Type.Integer({ minimum: 0 }) });
export const FIRST_PULL = { offset: 0 };

export const Chunk = Type.Object({
  ...Type.Omit(CopyGrant, ["ticket"]).properties,
  packed_bytes: Type.Integer({ maximum: PACKED_BYTES_MAX }),
  data: Base64(CHUNK_BYTES),
});
type Chunk = Static<typeof Chunk>;

export function chunkAt({ bytes, sha256, packed }: PackedCopy, offset: number): Chunk {
  if (offset >= packed.length)
    throw new AppError("not_found", { what: "the requested chunk of the registry" });
  const data = Buffer.from(packed.subarray(offset, offset + CHUNK_BYTES)).toString("base64");
  return { bytes, sha256, packed_bytes: packed.length, data };
}

/** Yields the whole copy. A join channel has a time limit, so a lost one is replaced, once for each chunk. */
export async function* pullChunks(
  first: Chunk,
  { channel, reconnect }: { channel: NonMemberChannel; readonly reconnect: () => Promise<NonMemberChannel> },
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  async function pull(offset: number): Promise<Chunk> {
    await channel.send({ offset });
    return receiveResponse(channel, Chunk, signal);
  }
  yield Buffer.from(first.data, "base64");
  for (let offset = CHUNK_BYTES; offset < first.packed_bytes; offset += CHUNK_BYTES) {
    const { data } = await pull(offset).catch(async (error: unknown) => {
      if (!isPeerLost(error)) throw error;
      channel = await reconnect();
      return pull(offset);
    });
    yield Buffer.from(data, "base64");
  }
}
