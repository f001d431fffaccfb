/** Fast pre-check: only matching JSON can contain a number that loses precision. */
const MAY_LOSE = /\d{16}|\d[eE][+-]?\d{3}/;
/** Matches JSON strings, to skip them, and numbers long enough to lose precision (five characters: `1e999`). */
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|([-\d][-+.\deE]{4,})/g;

/** Finds the first number in valid JSON that JavaScript cannot represent (beyond 2^53 or a double's range). */
export function findLossyNumber(json: string): string | null {
  if (!MAY_LOSE.test(json)) return null;
  for (const [, number] of json.matchAll(STRING_OR_NUMBER))
    if (number !== undefined && !isRepresentable(number, Number(number))) return number;
  return null;
}

function isRepresentable(source: string, value: number): boolean {
  if (!Number.isFinite(value)) return false;
  if (/^-?\d+$/.test(source)) return BigInt(source) === BigInt(value);
  return value !== 0 || !/[1-9]/.test(source.replace(/e.*$/i, ""));
}
