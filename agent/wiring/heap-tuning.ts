import v8 from "node:v8";

import { collector } from "#agent/lib/garbage-collection.ts";

/**
 * Interval between checks for reclaimable memory. By the first check, a restarted agent has replayed its log and found
 * its peers.
 */
const CHECK_INTERVAL_MS = 30_000;
const IDLE_UTILIZATION_MAX = 0.05;
/** Heap growth since the last forced collection that justifies another one. */
const GROWN_BYTES_MIN = 8 * 1024 * 1024;
/** Largest old generation for a forced collection, which pauses for 1 ms per live MB; a leader must not stall. */
const OLD_BYTES_MAX = 100 * 1024 * 1024;

/**
 * Allows or forbids growth of V8's young generation. Loading the registry creates mostly long-lived objects, so growth
 * would not help, and an idle agent would keep the memory. Growth pays off under load. While it is forbidden, V8
 * rejects all cached compiled code, even Node's own, so load the code first.
 */
export function growYoungHeap(grow: boolean): void {
  v8.setFlagsFromString(`--semi-space-growth-factor=${grow ? 2 : 1}`);
}

/**
 * Makes V8 collect once the heap has grown by half. By default it may quadruple first, as it does during the transfer of
 * a backup. This waits until the agent has started, because the flag invalidates cached code too.
 */
export function limitHeapGrowth(): void {
  setTimeout(() => v8.setFlagsFromString("--heap-growing-percent=50"), CHECK_INTERVAL_MS).unref();
}

/**
 * Forces a full collection when the agent is idle, freeing run-once compiled code and heap grown at startup or under
 * load. An idle agent allocates so little that it would otherwise keep this memory for hours. Collecting takes tens of
 * milliseconds and recompiling hot code takes seconds, so busy agents and large heaps are skipped.
 */
export function releaseMemoryWhenIdle(): void {
  let since = performance.eventLoopUtilization();
  let retainedBytes = 0;
  setInterval(() => {
    const { utilization } = performance.eventLoopUtilization(since);
    since = performance.eventLoopUtilization();
    if (!isCollectionDue({ utilization, grownBytes: heapBytes() - retainedBytes, oldBytes: oldBytes() }))
      return;
    collector()({ type: "major", flavor: "last-resort" });
    retainedBytes = heapBytes();
  }, CHECK_INTERVAL_MS).unref();
}

export function isCollectionDue(
  heap: Readonly<Record<"utilization" | "grownBytes" | "oldBytes", number>>,
): boolean {
  return (
    heap.utilization <= IDLE_UTILIZATION_MAX &&
    heap.grownBytes >= GROWN_BYTES_MIN &&
    heap.oldBytes <= OLD_BYTES_MAX
  );
}

function heapBytes(): number {
  return v8.getHeapStatistics().total_physical_size;
}

/** The young generation is mostly garbage or empty, and adds little to a pause however large it is. */
function oldBytes(): number {
  const spaces = v8.getHeapSpaceStatistics().filter(({ space_name }) => !space_name.startsWith("new_"));
  return spaces.reduce((sum, { space_used_size }) => sum + space_used_size, 0);
}
