import type { Static } from "typebox";

import type { InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import type { DiskMirror } from "#agent/instances/drivers/qemu/disk-mirror.ts";
import type { CallOptions, Rpc } from "#agent/lib/rpc.ts";
import type { ByteSource, FileTransport, StreamOffer } from "#agent/ports/mesh-transport.ts";
import { blockBatches, countBlocks, mergeRanges, type BlockRange } from "#shared/instances/block-ranges.ts";
import { DiskFile } from "./disk-file.ts";
import * as level6 from "./level-6/base64-blocks.ts";
import { BATCH_BLOCKS_MAX, COMPARE, FINISH, WRITE, type OpenResponse, type Session } from "./protocol.ts";
import type { MemberId } from "#shared/lib/ids.ts";

// Resyncs a disk replica. A running guest already writes to both copies, so a block that matched once stays equal. A
// copied block may overwrite a newer guest write, so it is compared again. Blocks that keep differing are copied with
// the guest paused.

/** The guest is paused for a final copy once at most this many blocks remain, or after `PASSES_MAX` passes. */
const PAUSED_BLOCKS_MAX = 16;
const PASSES_MAX = 10;

/** Progress of a disk replica's resync, in blocks. */
export interface Progress {
  all: number;
  compared: number;
  sent: number;
}

export type Guest = Pick<DiskMirror, "changesOf" | "drain" | "whilePaused">;

interface ResyncContext {
  readonly disks: InstancePaths["disks"];
  readonly opened: Static<typeof OpenResponse>;
  /** The running guest's disk mirror, or null if the guest is stopped. */
  readonly mirror: Guest | null;
  /** Sends a request to the disk replica's host within the open resync session. */
  readonly request: <Request extends Session, Response>(
    rpc: Rpc<Request, Response>,
    body: NoInfer<Omit<Request, keyof Session>>,
  ) => Promise<Response>;
  /** Offers a stream to that host. */
  readonly offer: (source: ByteSource) => StreamOffer;
  readonly progress: Progress;
}

interface SuspectBlocks {
  readonly uuid: string;
  readonly file: DiskFile;
  readonly ranges: readonly BlockRange[];
}

/** Returns the part of a resync's context that talks to the replica's host. */
export function sessionWith(
  transport: Omit<FileTransport, "onRequest">,
  { host, uuid, opened }: { readonly host: MemberId; readonly uuid: string } & Pick<ResyncContext, "opened">,
  options: CallOptions,
): Pick<ResyncContext, "opened" | "request" | "offer"> {
  return {
    opened,
    request: (rpc, body) =>
      rpc.call(transport, host, { ...body, uuid, session: opened.session } as never, options),
    offer: (source) => transport.streams.offer(host, source),
  };
}

/** Resolves once the replica matches these disks and both are synced to storage. */
export async function catchUp(context: ResyncContext): Promise<void> {
  const { disks, opened, mirror, request } = context;
  await using files = new AsyncDisposableStack();
  const all: SuspectBlocks[] = [];
  for (const disk of disks) {
    const { uuid } = disk;
    const file = files.use(await DiskFile.open(disk, "read"));
    const changed = opened.wasWhole ? await mirror?.changesOf(uuid) : null;
    const ranges = changed ?? mergeRanges([...(await file.written()), ...(opened.written[uuid] ?? [])]);
    all.push({ uuid, file, ranges: ranges.map(([from, to]) => [from, Math.min(to, file.blocks)]) });
  }
  const copied = await copyDiffering(all, context);
  if (mirror === null) for (const { file } of all) await file.sync();
  else await converge(copied, mirror, context);
  await request(FINISH, {});
}

async function converge(
  copied: readonly SuspectBlocks[],
  mirror: Guest,
  context: ResyncContext,
): Promise<void> {
  let suspects = copied;
  for (let passes = 1; sizeOf(suspects) > 0; passes += 1) {
    const left = suspects;
    if (passes === PASSES_MAX || (passes > 1 && sizeOf(left) <= PAUSED_BLOCKS_MAX))
      return mirror.whilePaused(() => copyDiffering(left, context));
    // Wait for in-flight writes, or comparing the disk with its replica could miss one that reached only one copy.
    await mirror.drain();
    suspects = await copyDiffering(left, context);
  }
}

/** Copies the blocks that differ on the replica and returns them. */
async function copyDiffering(
  suspects: readonly SuspectBlocks[],
  { request, offer, progress }: ResyncContext,
): Promise<SuspectBlocks[]> {
  progress.all += sizeOf(suspects);
  const copied: SuspectBlocks[] = [];
  for (const { uuid: disk, file, ranges } of suspects) {
    const sent: BlockRange[] = [];
    for (const blocks of blockBatches(ranges, BATCH_BLOCKS_MAX)) {
      const differing = await request(COMPARE, { disk, blocks, hashes: await file.hashes(blocks) });
      if (differing.length > 0) {
        const content = file.read(differing);
        using stream = offer(() => content);
        await request(WRITE, { disk, blocks: differing, ticket: stream.ticket }).catch((error: unknown) =>
          level6.writeInstead(error, differing, content, (some) => request(level6.WRITE, { disk, ...some })),
        );
      }
      sent.push(...mergeRanges(differing.map((block) => [block, block + 1])));
      progress.sent += differing.length;
      progress.compared += blocks.length;
    }
    copied.push({ uuid: disk, file, ranges: mergeRanges(sent) });
  }
  return copied;
}

function sizeOf(suspects: readonly SuspectBlocks[]): number {
  return suspects.reduce((sum, { ranges }) => sum + countBlocks(ranges), 0);
}
