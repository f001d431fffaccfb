/** Only such texts can hold a number that is changed; all others need not be read twice. */
const MAY_LOSE = /\d{16}|\d[eE][+-]?\d{3}/;
/** Strings match only to be skipped. The shortest number that can be lost has five characters: `1e999`. */
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|([-\d][-+.\deE]{4,})/g;

/** The first number of a valid JSON text that JavaScript cannot keep as it is written: beyond 2^53 or the range of doubles. Null: there is none. */
export function lostNumber(json: string): string | null {
  if (!MAY_LOSE.test(json)) return null;
  for (const [, number] of json.matchAll(STRING_OR_NUMBER))
    if (number !== undefined && !isKept(number, Number(number))) return number;
  return null;
}

function isKept(source: string, value: number): boolean {
  if (!Number.isFinite(value)) return false;
  if (/^-?\d+$/.test(source)) return BigInt(source) === BigInt(value);
  return value !== 0 || !/[1-9]/.test(source.replace(/e.*$/i, ""));
}
