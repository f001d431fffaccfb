import { createReadStream } from "node:fs";

import { errorCode } from "#shared/lib/error-code.ts";
import { NotText, textOf } from "#shared/lib/text-bytes.ts";

import { NoAnswer } from "./client.ts";

/**
 * Reads a whole text file or pipe, or stdin for `-`. Rejects with `NoAnswer` if it is unreadable or exceeds `bytesMax`.
 */
export async function readText(file: string, bytesMax: number): Promise<string> {
  const name = file === "-" ? "the input" : file;
  if (file === "-" && process.stdin.readableEnded)
    throw new NoAnswer("the input can be read only once; give - for one option, and files for the others");
  const pieces: Buffer[] = [];
  let bytes = 0;
  try {
    for await (const piece of (file === "-"
      ? process.stdin
      : createReadStream(file)) as AsyncIterable<Buffer>) {
      bytes += piece.length;
      if (bytes > bytesMax) break;
      pieces.push(piece);
    }
    if (bytes <= bytesMax) return textOf(Buffer.concat(pieces));
  } catch (error) {
    if (error instanceof NotText) throw new NoAnswer(`${name} ${error.message}`);
    const code = errorCode(error) ?? "";
    throw new NoAnswer(`${name} cannot be read: ${REASONS[code] ?? code}`);
  }
  throw new NoAnswer(
    `${name} is larger than ${bytesMax / 1024} KiB; shorten it, or check that it is the right file`,
  );
}

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: "there is no such file",
  EACCES: "permission denied",
  EISDIR: "it is a folder",
};
