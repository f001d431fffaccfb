import type { Volume } from "#shared/registry/records/volume.ts";

// Checks what clients see and what the disks hold. Writes are numbered in the order in which they are issued, and each
// volume has one in flight per host, so a block has an acknowledged write if it holds that number or a later one.

type Blocks = readonly (number | undefined)[];

/** One time that a host has served a volume. */
interface Run {
  readonly id: string;
  readonly run: number;
}

interface History {
  /** The last acknowledged write of each block. */
  readonly acknowledged: number[];
  /** What the file held at the start of each run. */
  readonly images: { readonly host: string; readonly blocks: Blocks }[];
}

export interface Copy {
  readonly cache: Blocks;
  readonly disk: Blocks;
}

export class Oracle {
  readonly violations: string[] = [];
  /** When each volume last acknowledged a write. */
  readonly acknowledgedMs = new Map<string, number>();
  /** Reads on a former owner that missed a write of its successor. Only the heartbeat ends those. */
  outdatedReads = 0;
  readonly #histories = new Map<string, History>();
  readonly #nowMs: () => number;
  #writes = 0;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  fail(what: string): void {
    this.violations.push(`at ${this.#nowMs()} ms, ${what}`);
  }

  nextWrite(): number {
    return (this.#writes += 1);
  }

  /** Notes that a host begins to serve a volume, and returns the number of that run. */
  serves(id: string, host: string, blocks: Blocks, isCurrent: boolean): number {
    const { images } = this.#historyOf(id);
    // A stalled agent may begin to serve a volume that it has lost, which counts as its successor's predecessor.
    if (!isCurrent) return images.findLastIndex((image) => image.host === host);
    this.requireComplete(id, `the copy that ${host} serves`, blocks);
    return images.push({ host, blocks: [...blocks] }) - 1;
  }

  reads({ id, run }: Run, block: number, value = 0): void {
    const { acknowledged, images } = this.#historyOf(id);
    if (value >= (acknowledged[block] ?? 0)) return;
    if (run < images.length - 1) this.outdatedReads += 1;
    else this.fail(`a read of ${id} returned write ${value} instead of ${acknowledged[block]}`);
  }

  /** Notes that a write has completed. Only a flushed one counts as acknowledged. */
  completes(
    { id, run }: Run,
    { block, value, isFlushed }: { block: number; value: number; isFlushed: boolean },
  ): void {
    const { acknowledged, images } = this.#historyOf(id);
    if (images.slice(run + 1).some((image) => (image.blocks[block] ?? 0) < value))
      this.fail(`two writers: a former owner of ${id} completed write ${value}, which a later one lacks`);
    if (!isFlushed) return;
    acknowledged[block] = Math.max(value, acknowledged[block] ?? 0);
    this.acknowledgedMs.set(id, this.#nowMs());
  }

  /** Checks a copy on which the cluster relies. */
  requireComplete(id: string, what: string, blocks: Blocks = []): void {
    const missing = this.#historyOf(id).acknowledged.find((value, i) => (blocks[i] ?? 0) < value);
    if (missing !== undefined) this.fail(`${what} of ${id} lacks the acknowledged write ${missing}`);
  }

  /** Checks the registry's claims about two copies. A copy is null if a fault has erased it. */
  checkRecord({ id, replica }: Volume, own: Copy | null, other: Copy | null, isQuiet: boolean): void {
    if (own !== null) this.requireComplete(id, "the owner's disk", own.disk);
    if (replica === undefined || replica.state === "behind" || other === null) return;
    this.requireComplete(id, `the ${replica.state} replica`, other.disk);
    if (own === null || (replica.state !== "equal" && !isQuiet)) return;
    const blocks = replica.state === "equal" ? own.disk : own.cache;
    if (!isSame(blocks, other.disk)) this.fail(`the ${replica.state} copies of ${id} differ`);
  }

  #historyOf(id: string): History {
    const history = this.#histories.get(id) ?? { acknowledged: [], images: [] };
    this.#histories.set(id, history);
    return history;
  }
}

/** A file that has yet to grow has zeros. */
const isSame = (a: Blocks, b: Blocks): boolean =>
  (a.length > b.length ? a : b).every((_value, i) => (a[i] ?? 0) === (b[i] ?? 0));
