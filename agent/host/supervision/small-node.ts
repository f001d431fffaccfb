/**
 * Runs Node.js for a small resident process. Under load, V8 would otherwise grow its young generation by tens of MB and
 * compile on helper threads, which keep their memory. Neither speeds up a process that mostly makes system calls.
 */
export const SMALL_NODE = [process.execPath, "--optimize-for-size", "--single-threaded"] as const;
