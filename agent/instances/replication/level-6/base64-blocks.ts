import { Type } from "typebox";

import { Batch } from "#agent/instances/replication/protocol.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import { isKind } from "#shared/errors/app-error.ts";

// Agents of 0.6.0 send and receive the blocks of a resync in base64, a few in each request.

const BLOCKS_MAX = 4;

export const WRITE = defineRpc("instances.replica.write", "bulk", {
  request: Type.Object({ ...Batch.properties, data: Type.Array(Type.String()) }),
});

export const decode = (data: readonly string[]) => data.map((block) => Buffer.from(block, "base64"));

/** Rethrows the error of a streamed write, unless the peer does not know that request. `content` yields whole blocks. */
export async function writeInstead(
  error: unknown,
  blocks: readonly number[],
  content: AsyncIterable<Buffer>,
  send: (some: { blocks: number[]; data: string[] }) => Promise<unknown>,
): Promise<void> {
  if (!isKind(error, "peer_refused")) throw error;
  const [left, data] = [[...blocks], [] as string[]];
  for await (const block of content)
    if (data.push(block.toString("base64")) === Math.min(BLOCKS_MAX, left.length))
      await send({ blocks: left.splice(0, data.length), data: data.splice(0) });
}
