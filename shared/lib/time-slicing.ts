/** A long computation that yields between steps so other work can run. Each step takes well under 1 ms. */
export type Steps<T> = Generator<void, T, undefined>;

export function runToCompletion<T>(steps: Steps<T>): T {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

/** Sorts like `toSorted`, but incrementally, as there may be 100,000 items. */
export function* sortedInSteps<T>(items: readonly T[], compare: (a: T, b: T) => number): Steps<readonly T[]> {
  let runs: T[][] = [];
  for (let from = 0; from < items.length; from += RUN_ITEMS) {
    runs.push(items.slice(from, from + RUN_ITEMS).sort(compare));
    yield;
  }
  while (runs.length > 1) {
    const merged: T[][] = [];
    for (let i = 0; i < runs.length; i += 2)
      merged.push(yield* merge(runs[i] ?? [], runs[i + 1] ?? [], compare));
    runs = merged;
  }
  return runs[0] ?? [];
}

const RUN_ITEMS = 512;

function* merge<T>(a: readonly T[], b: readonly T[], compare: (a: T, b: T) => number): Steps<T[]> {
  const out: T[] = [];
  let i = 0;
  let j = 0;
  while (i < a.length && j < b.length) {
    out.push((compare(a[i] as T, b[j] as T) <= 0 ? a[i++] : b[j++]) as T);
    if (out.length % RUN_ITEMS === 0) yield;
  }
  for (; i < a.length; i += 1) out.push(a[i] as T);
  for (; j < b.length; j += 1) out.push(b[j] as T);
  return out;
}

/** Bytes copied or hashed per step of a time-sliced computation. */
const CHUNK_BYTES = 256 * 1024;

export function* byteChunks(bytes: Uint8Array): Generator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) yield bytes.subarray(at, at + CHUNK_BYTES);
}

/** Updates a hash incrementally; tens of megabytes at once would block for about 100 ms. */
export function* hashInSteps<H extends { update(chunk: Uint8Array): unknown }>(
  hash: H,
  bytes: Uint8Array,
): Steps<H> {
  for (const chunk of byteChunks(bytes)) {
    hash.update(chunk);
    yield;
  }
  return hash;
}

export interface SliceClock {
  monotonicMs(): number;
  sleep(ms: number): Promise<void>;
}

/** How long one slice of a long computation may block the event loop. A new connection waits for several. */
const SLICE_MS = 3;

/** Runs a long computation's steps in time slices, yielding to the event loop between slices. */
export async function runTimeSliced<T>(steps: Steps<T>, clock: SliceClock): Promise<T> {
  let sliceStartMs = clock.monotonicMs();
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    if (clock.monotonicMs() - sliceStartMs < SLICE_MS) continue;
    await clock.sleep(0);
    sliceStartMs = clock.monotonicMs();
  }
}
