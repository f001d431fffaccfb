import { getBOMEncoding, legacyHookDecode } from "@exodus/bytes/encoding-lite.js";

/** Thrown if a file is neither UTF-8 nor UTF-16. The message is meant to follow the file name. */
export class TextEncodingError extends Error {
  override readonly name = "TextEncodingError";
}

/**
 * Decodes a user's file in the encoding of its byte order mark, or else as UTF-8. Normalizes line endings to LF, since
 * OpenSSL rejects certificates with bare CRs. Throws `TextEncodingError`.
 */
export function decodeTextFile(bytes: Uint8Array): string {
  const text = decode(bytes);
  if (text.includes("\0"))
    throw new TextEncodingError(
      "has zero bytes, so it is binary, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8",
    );
  return text.replaceAll(/\r\n?/g, "\n");
}

function decode(bytes: Uint8Array): string {
  try {
    return new TextDecoder(getBOMEncoding(bytes) ?? "utf-8", { fatal: true }).decode(bytes);
  } catch {
    const [valid = ""] = legacyHookDecode(bytes).split("\uFFFD", 1);
    const line = valid.split(/\r\n?|\n/).length;
    throw new TextEncodingError(`is neither UTF-8 nor UTF-16 (line ${line}); save it as UTF-8`);
  }
}
