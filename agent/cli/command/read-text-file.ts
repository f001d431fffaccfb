import { createReadStream } from "node:fs";

import { CliError } from "#agent/cli/client/api-client.ts";
import { TextEncodingError, decodeTextFile } from "#shared/lib/decode-text.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: "no such file",
  EACCES: "permission denied",
  EISDIR: "it is a directory",
};

const nameOf = (file: string): string => (file === "-" ? "stdin" : file);

export function unreadable(name: string, error: unknown): CliError {
  const code = errorCode(error) ?? "";
  return new CliError(`${name} cannot be read: ${REASONS[code] ?? code}`);
}

/** Reads a file or pipe, or stdin for `-`. Rejects with `CliError` if it is unreadable or too large. */
export async function readBytes(file: string, bytesMax: number): Promise<Buffer> {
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
  } catch (error) {
    throw unreadable(nameOf(file), error);
  }
  if (bytes <= bytesMax) return Buffer.concat(chunks);
  throw new CliError(
    `${nameOf(file)} is larger than ${bytesMax / 1024} KiB; shorten it, or check that it is the right file`,
  );
}

/** Like `readBytes`, for text in any common encoding. `hint` ends the message for a file that is not text. */
export async function readText(file: string, bytesMax: number, hint = ""): Promise<string> {
  const bytes = await readBytes(file, bytesMax);
  try {
    return decodeTextFile(bytes);
  } catch (error) {
    throw error instanceof TextEncodingError
      ? new CliError(`${nameOf(file)} ${error.message}${hint}`)
      : error;
  }
}
