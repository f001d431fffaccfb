import { createReadStream } from "node:fs";

import { errorCode } from "#shared/lib/system-error-code.ts";
import { TextEncodingError, decodeTextFile } from "#shared/lib/decode-text.ts";

import { CliError } from "./api-client.ts";

/** Reads a text file or pipe, or stdin for `-`. Rejects with `CliError` if it is unreadable or too large. */
export async function readText(file: string, bytesMax: number): Promise<string> {
  const name = file === "-" ? "stdin" : file;
  if (file === "-" && process.stdin.readableEnded)
    throw new CliError("stdin can be read only once; use - for one option and files for the others");
  const chunks: Buffer[] = [];
  let bytes = 0;
  try {
    for await (const chunk of (file === "-"
      ? process.stdin
      : createReadStream(file)) as AsyncIterable<Buffer>) {
      bytes += chunk.length;
      if (bytes > bytesMax) break;
      chunks.push(chunk);
    }
    if (bytes <= bytesMax) return decodeTextFile(Buffer.concat(chunks));
  } catch (error) {
    if (error instanceof TextEncodingError) throw new CliError(`${name} ${error.message}`);
    const code = errorCode(error) ?? "";
    throw new CliError(`${name} cannot be read: ${REASONS[code] ?? code}`);
  }
  throw new CliError(
    `${name} is larger than ${bytesMax / 1024} KiB; shorten it, or check that it is the right file`,
  );
}

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: "no such file",
  EACCES: "permission denied",
  EISDIR: "it is a directory",
};
