import type { Static } from "typebox";

import type { Place } from "#agent/instances/drivers/driver.ts";
import type { Mirror } from "#agent/instances/machines/mirror.ts";
import { formed } from "#agent/instances/names.ts";
import type { Wire } from "#agent/ports/transport.ts";
import { batchesOf, countOf, united, type Run } from "#shared/instances/blocks.ts";
import { DiskFile } from "./disk-file.ts";
import { COMPARE, COMPARED_MAX, Differing, FINISH, WRITE, WRITTEN_MAX, type Opened } from "./protocol.ts";

// Resyncs a disk replica. A running guest already writes to both copies, so a block that matched once stays equal. A
// copied block may overwrite a newer guest write, so it is compared again. Blocks that keep differing are copied with
// the guest paused.

/** The guest is paused for a final copy once at most this many blocks remain, or after `PASSES_MAX` passes. */
const LAST_BLOCKS = 16;
const PASSES_MAX = 10;

/** Resync progress, in blocks. */
export interface Progress {
  all: number;
  compared: number;
  sent: number;
}

type Guest = Pick<Mirror, "changesOf" | "drain" | "standingStill">;

interface CatchUp {
  readonly disks: Place["disks"];
  readonly opened: Static<typeof Opened>;
  /** The running guest's disk mirror, or null if the guest is stopped. */
  readonly mirror: Guest | null;
  /** Sends a request to the replica's host within this resync session. */
  readonly ask: (method: string, body: Readonly<Record<string, Wire>>) => Promise<Wire>;
  readonly progress: Progress;
}

interface Doubt {
  readonly uuid: string;
  readonly file: DiskFile;
  readonly runs: readonly Run[];
}

/** Resolves once the replica matches these disks and both are synced to storage. */
export async function catchUp(catching: CatchUp): Promise<void> {
  const { disks, opened, mirror, ask } = catching;
  await using files = new AsyncDisposableStack();
  const all: Doubt[] = [];
  for (const disk of disks) {
    const { uuid } = disk;
    const file = files.use(await DiskFile.open(disk, "read"));
    const changed = opened.wasWhole ? await mirror?.changesOf(uuid) : null;
    const runs = changed ?? united([...(await file.written()), ...(opened.written[uuid] ?? [])]);
    all.push({ uuid, file, runs: runs.map(([from, to]) => [from, Math.min(to, file.blocks)]) });
  }
  const copied = await pass(all, catching);
  if (mirror === null) for (const { file } of all) await file.sync();
  else await passAgain(copied, mirror, catching);
  await ask(FINISH, {});
}

async function passAgain(copied: readonly Doubt[], mirror: Guest, catching: CatchUp): Promise<void> {
  let doubts = copied;
  for (let passes = 1; sizeOf(doubts) > 0; passes += 1) {
    const left = doubts;
    if (passes === PASSES_MAX || (passes > 1 && sizeOf(left) <= LAST_BLOCKS))
      return mirror.standingStill(() => pass(left, catching));
    // Drain first, or the comparison could miss a write that has reached only one copy.
    await mirror.drain();
    doubts = await pass(left, catching);
  }
}

/** Copies the blocks that differ on the replica and returns them. */
async function pass(doubts: readonly Doubt[], { ask, progress }: CatchUp): Promise<Doubt[]> {
  progress.all += sizeOf(doubts);
  const copied: Doubt[] = [];
  for (const { uuid: disk, file, runs } of doubts) {
    const sent: Run[] = [];
    for (const blocks of batchesOf(runs, COMPARED_MAX)) {
      const answer = await ask(COMPARE, { disk, blocks, hashes: await file.hashes(blocks) });
      const differing = united(formed(Differing, answer).map((block) => [block, block + 1]));
      for (const some of batchesOf(differing, WRITTEN_MAX)) {
        const data: string[] = [];
        for (const block of some) data.push((await file.read(block)).toString("base64"));
        await ask(WRITE, { disk, blocks: some, data });
        progress.sent += some.length;
      }
      sent.push(...differing);
      progress.compared += blocks.length;
    }
    copied.push({ uuid: disk, file, runs: united(sent) });
  }
  return copied;
}

function sizeOf(doubts: readonly Doubt[]): number {
  return doubts.reduce((sum, { runs }) => sum + countOf(runs), 0);
}
