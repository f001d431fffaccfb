import { Type } from "typebox";

import { PlainUuid } from "#agent/instances/names.ts";
import { Run, RUNS_MAX } from "#shared/instances/blocks.ts";
import { Writers } from "#shared/instances/writers.ts";

// What the host of an instance asks of the one with its replica, in this order.

export const OPEN = "instances.replica.open";
export const COMPARE = "instances.replica.compare";
export const WRITE = "instances.replica.write";
export const FINISH = "instances.replica.finish";

/** Blocks in one request. */
export const COMPARED_MAX = 64;
export const WRITTEN_MAX = 4;

const Index = Type.Integer({ minimum: 0 });

export const Opening = Type.Object({
  uuid: PlainUuid,
  epoch: Index,
  writers: Writers,
  /** With this one its QEMU will send what the guest writes. Null: it does not run. */
  key: Type.Union([Type.String({ pattern: "^[0-9a-f]{64}$" }), Type.Null()]),
});
export const Opened = Type.Object({
  /** What was asked in an earlier one, and comes late, changes nothing. */
  session: Type.String(),
  /** Where that is taken; 0: nowhere. */
  port: Type.Integer({ minimum: 0, maximum: 65_535 }),
  /** Whether it has been whole: else it may lack more than what has changed since it was away. */
  wasWhole: Type.Boolean(),
  /** What is no hole there, by the uuids of the disks. */
  written: Type.Record(PlainUuid, Type.Array(Run, { maxItems: RUNS_MAX })),
});

export const Session = Type.Object({ uuid: PlainUuid, session: Type.String() });
const Blocks = (max: number) => ({
  ...Session.properties,
  disk: PlainUuid,
  blocks: Type.Array(Index, { maxItems: max }),
});
/** Answered with the blocks that have another hash there. */
export const Comparing = Type.Object({ ...Blocks(COMPARED_MAX), hashes: Type.Array(Type.String()) });
export const Differing = Type.Array(Index, { maxItems: COMPARED_MAX });
/** In base64. Answered once they are on the disk. */
export const Writing = Type.Object({ ...Blocks(WRITTEN_MAX), data: Type.Array(Type.String()) });
