import v8 from "node:v8";
import vm from "node:vm";

type Collect = (options: { type: "minor" } | { type: "major"; flavor: "last-resort" }) => void;

/** Bytes transferred between collections. At 8 MiB, their buffers already reach the limit of a small heap. */
const COLLECTION_INTERVAL_BYTES = 2 * 2 ** 20;

/** Weak, because the function retains a whole context. */
let cached: WeakRef<Collect> | null = null;
let uncollectedBytes = 0;

/** Returns V8's `gc` function. The flag is reset at once, because V8 rejects cached code while it is set. */
export function collector(): Collect {
  const known = cached?.deref();
  if (known !== undefined) return known;
  v8.setFlagsFromString("--expose-gc");
  const collect = vm.runInNewContext("gc") as Collect;
  v8.setFlagsFromString("--no-expose-gc");
  cached = new WeakRef(collect);
  return collect;
}

/**
 * Counts bytes that have passed through short-lived buffers, and collects the young generation at intervals. Buffers
 * hardly fill that generation, but count towards the limit of the old one, so V8 would free them by full collections.
 */
export function collectBuffersAfter(bytes: number): void {
  uncollectedBytes += bytes;
  if (uncollectedBytes < COLLECTION_INTERVAL_BYTES) return;
  uncollectedBytes = 0;
  collector()({ type: "minor" });
}
