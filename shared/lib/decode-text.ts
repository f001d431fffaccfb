/** Thrown if a file is neither UTF-8 nor UTF-16. The message is meant to follow the file name. */
export class TextEncodingError extends Error {
  override readonly name = "TextEncodingError";
}

/** Shared, because every request body is decoded. */
const UTF8 = new TextDecoder("utf-8", { fatal: true });

/**
 * Decodes a UTF-8 or UTF-16 file, with or without a byte order mark. Normalizes line endings to LF, since OpenSSL
 * rejects certificates with bare CRs. Throws `TextEncodingError` for legacy code pages, which are ambiguous.
 */
export function decodeTextFile(bytes: Uint8Array): string {
  const encoding = encodingOf(bytes);
  try {
    const text = (encoding === "utf-8" ? UTF8 : new TextDecoder(encoding, { fatal: true })).decode(bytes);
    return text.includes("\r") ? text.replaceAll(/\r\n?/g, "\n") : text;
  } catch {
    const before = new TextDecoder(encoding).decode(bytes).split("\uFFFD", 1)[0] ?? "";
    const line = before.split(/\r\n|\r|\n/).length;
    throw new TextEncodingError(`is neither UTF-8 nor UTF-16 (line ${line}); save it as UTF-8`);
  }
}

/** Detects UTF-16 by its byte order mark or by a zero byte in the first character, which UTF-8 text never has. */
function encodingOf({ 0: first, 1: second }: Uint8Array): "utf-8" | "utf-16le" | "utf-16be" {
  if ((first === 0xff && second === 0xfe) || (first !== 0 && second === 0)) return "utf-16le";
  if ((first === 0xfe && second === 0xff) || (first === 0 && second !== undefined && second !== 0))
    return "utf-16be";
  return "utf-8";
}
