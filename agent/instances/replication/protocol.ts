import { Type } from "typebox";

import { PlainUuid } from "#agent/instances/path-component-validation.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import { BlockRange, BLOCK_RANGES_MAX } from "#shared/instances/block-ranges.ts";
import { DiskWriters } from "#shared/instances/disk-writer-history.ts";

// Requests that an instance's host sends to the host of its disk replica, in this order.

export const COMPARE_BLOCKS_MAX = 64;
export const WRITE_BLOCKS_MAX = 4;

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
const Blocks = (max: number) => ({
  ...Session.properties,
  disk: PlainUuid,
  blocks: Type.Array(Index, { maxItems: max }),
});
/** Compares block hashes with a disk replica. The response lists the blocks that differ. */
const CompareRequest = Type.Object({ ...Blocks(COMPARE_BLOCKS_MAX), hashes: Type.Array(Type.String()) });
const CompareResponse = Type.Array(Index, { maxItems: COMPARE_BLOCKS_MAX });
/** Writes base64-encoded blocks to a disk replica. The response is sent once they are on disk. */
const WriteRequest = Type.Object({ ...Blocks(WRITE_BLOCKS_MAX), data: Type.Array(Type.String()) });

export const OPEN = defineRpc("instances.replica.open", "bulk", {
  request: OpenRequest,
  response: OpenResponse,
});
export const COMPARE = defineRpc("instances.replica.compare", "bulk", {
  request: CompareRequest,
  response: CompareResponse,
});
export const WRITE = defineRpc("instances.replica.write", "bulk", { request: WriteRequest });
export const FINISH = defineRpc("instances.replica.finish", "bulk", { request: Session });
