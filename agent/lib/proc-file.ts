import { openSync, readSync } from "node:fs";

const LINE = Buffer.alloc(256);

/** Returns a function that reads a one-line file of /proc. The file stays open, since opening costs more than reading. */
export function procLineReader(path: string): () => string {
  let descriptor: number | undefined;
  return () => {
    descriptor ??= openSync(path, "r");
    return LINE.toString("latin1", 0, readSync(descriptor, LINE, 0, LINE.length, 0));
  };
}
