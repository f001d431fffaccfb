import { maskSpans } from "./mask-secrets.ts";

/** Shorter texts are too common in output to be masked. */
const MASKED_CHARS_MIN = 4;

type Range = readonly [from: number, to: number];

/**
 * Masks each line of the `secrets` in an excerpt of a program's output. The excerpt may begin inside a secret, after a
 * size limit or a log rotation, and end inside one if the program was killed.
 */
export function maskedOutput(excerpt: string, secrets: readonly string[]): string {
  // A character that was cut in two is decoded as U+FFFD.
  const text = excerpt.trim().replaceAll(/^\uFFFD+|\uFFFD$/g, "");
  const ranges = secrets
    .flatMap((secret) => secret.split("\n").map((line) => line.trim()))
    .filter((line) => line.length >= MASKED_CHARS_MIN)
    .flatMap((line) => [...rangesOf(line, text)]);
  return maskSpans(text, ranges);
}

/** Yields where a secret occurs in a text, including where it extends beyond the text's start or end. */
function* rangesOf(secret: string, text: string): Generator<Range> {
  if (text.length < MASKED_CHARS_MIN) return;
  const [cutAt] = overlaps(secret, text);
  if (cutAt !== undefined) yield [0, secret.length - cutAt];
  for (const at of overlaps(text, secret)) yield [at, at + secret.length];
}

/** Yields the positions in `first` from which it equals `second` until either ends. */
function* overlaps(first: string, second: string): Generator<number> {
  const start = second.slice(0, MASKED_CHARS_MIN);
  for (let at = first.indexOf(start); at !== -1; at = first.indexOf(start, at + 1))
    if (second.startsWith(first.slice(at, at + second.length))) yield at;
}
