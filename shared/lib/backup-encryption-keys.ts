import { TextEncodingError, decodeTextFile } from "./decode-text.ts";

const KEY = /^AGE-SECRET-KEY-(?:PQ-)?1[0-9A-Z]{58}$/;

/** Parses an `age-keygen` file, or returns an error to print after its path. Errors never quote the file. */
export function parseBackupKeys(bytes: Uint8Array): readonly string[] | string {
  try {
    const keys = decodeTextFile(bytes)
      .split(/[\r\n]/)
      .map((line) => line.trim().toUpperCase())
      .filter((line) => line !== "" && !line.startsWith("#"));
    return keys.length > 0 && keys.every((key) => KEY.test(key))
      ? keys
      : "must contain keys from age-keygen (AGE-SECRET-KEY-1…), one per line, without a passphrase";
  } catch (error) {
    if (error instanceof TextEncodingError) return error.message;
    throw error;
  }
}
