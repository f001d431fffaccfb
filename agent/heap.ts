import v8 from "node:v8";
import vm from "node:vm";

/**
 * How often it is looked whether there is memory to give back. By the first time an agent that was there before has read its log
 * and found its peers. Milliseconds.
 */
const LOOK_MS = 30_000;
/** The part of its time that an agent with little to do is busy for at most. */
const IDLE_UTILIZATION_MAX = 0.05;
/** What the heap must have grown by since memory was last given back, for another time to be worth its while. Bytes. */
const GROWN_BYTES_MIN = 8 * 1024 * 1024;
/**
 * Of a larger heap V8 itself has to take care: to collect it all takes a millisecond for each megabyte of what lives, and a leader
 * must not stand still. Bytes.
 */
const HEAP_BYTES_MAX = 100 * 1024 * 1024;

/**
 * Whether the heap's young generation may grow. Reading the registry makes much that stays and little that dies, for which a larger one is of no use, yet it
 * would grow, and an idle agent would keep it. Under load it pays, so it grows then. While it may not, V8 takes no code that was compiled before, not even
 * Node's own: so the code is loaded first.
 */
export function growYoungHeap(grow: boolean): void {
  v8.setFlagsFromString(`--semi-space-growth-factor=${grow ? 2 : 1}`);
}

/**
 * Gives back, whenever there is little to do, what is not needed any more: the compiled form of code that ran once, and what the heap
 * grew by at the start or under load. An agent with little to do would otherwise keep it for hours, for it collects its garbage when
 * it makes some. It takes some hundredths of a second, and some seconds until what runs often is compiled again; a busy agent
 * is left alone, and so is one with a large heap.
 */
export function giveBackWhenIdle(): void {
  let since = performance.eventLoopUtilization();
  let keptBytes = 0;
  setInterval(() => {
    const { utilization } = performance.eventLoopUtilization(since);
    since = performance.eventLoopUtilization();
    const bytes = heapBytes();
    if (utilization > IDLE_UTILIZATION_MAX || bytes - keptBytes < GROWN_BYTES_MIN || bytes > HEAP_BYTES_MAX)
      return;
    collector()({ type: "major", flavor: "last-resort" });
    keptBytes = heapBytes();
  }, LOOK_MS).unref();
}

/** The flag is set for a moment only: see growYoungHeap. */
function collector(): (options: { type: "major"; flavor: "last-resort" }) => void {
  v8.setFlagsFromString("--expose-gc");
  const collect = vm.runInNewContext("gc") as ReturnType<typeof collector>;
  v8.setFlagsFromString("--no-expose-gc");
  return collect;
}

/** What the heap takes of the machine's memory. */
function heapBytes(): number {
  return v8.getHeapStatistics().total_physical_size;
}
