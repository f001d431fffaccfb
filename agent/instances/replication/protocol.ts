import { Type } from "typebox";

import { PlainUuid } from "#agent/instances/path-component-validation.ts";
import { defineRpc, StreamTicket } from "#agent/lib/rpc.ts";
import { BlockRange, BLOCK_RANGES_MAX } from "#shared/instances/block-ranges.ts";
import { DiskWriters } from "#shared/instances/disk-writer-history.ts";

// Requests that the host of a VM or a volume sends to the host of its replica, in this order.

export const BATCH_BLOCKS_MAX = 64;

const Index = Type.Integer({ minimum: 0 });

export const OpenRequest = Type.Object({
  uuid: PlainUuid,
  epoch: Index,
  writers: DiskWriters,
  /** The TLS key with which QEMU will mirror the guest's writes. Null if the guest is stopped. */
  key: Type.Union([Type.String({ pattern: "^[0-9a-f]{64}$" }), Type.Null()]),
});
export const OpenResponse = Type.Object({
  /** Session ID, so that delayed requests from an earlier resync have no effect. */
  session: Type.String(),
  /** The port on which the disk replica accepts the guest's writes, or 0 if there is none. */
  port: Type.Integer({ minimum: 0, maximum: 65_535 }),
  /** Whether the disk replica was ever fully synced. If not, it may lack more than the tracked changes. */
  wasWhole: Type.Boolean(),
  /** The replica's allocated blocks, by disk UUID. */
  written: Type.Record(PlainUuid, Type.Array(BlockRange, { maxItems: BLOCK_RANGES_MAX })),
});

export const Session = Type.Object({ uuid: PlainUuid, session: Type.String() });
export type Session = Type.Static<typeof Session>;
const Blocks = Type.Array(Index, { maxItems: BATCH_BLOCKS_MAX });
export const Batch = Type.Object({ ...Session.properties, disk: PlainUuid, blocks: Blocks });

export const OPEN = defineRpc("instances.replica.open", "bulk", {
  request: OpenRequest,
  response: OpenResponse,
});
/** Compares block hashes with a disk replica. The response lists the blocks that differ. */
export const COMPARE = defineRpc("instances.replica.compare", "bulk", {
  request: Type.Object({ ...Batch.properties, hashes: Type.Array(Type.String()) }),
  response: Blocks,
});
/** Writes blocks from a stream to a disk replica. The response is sent once they are on disk. */
export const WRITE = defineRpc("instances.replica.write-stream", "bulk", {
  request: Type.Object({ ...Batch.properties, ticket: StreamTicket }),
});
export const FINISH = defineRpc("instances.replica.finish", "bulk", { request: Session });
