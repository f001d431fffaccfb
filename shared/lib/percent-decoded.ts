/** Decodes a part of a URL. Text that is not validly encoded stays as it is, as Redis's clients leave it. */
export function percentDecoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
