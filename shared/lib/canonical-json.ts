/** Orders texts by UTF-16 code unit: the same on every machine, unlike localeCompare. */
export function byText(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/**
 * Serializes JSON with keys in code unit order, so equal values give equal text. Runs for every applied log entry, so
 * already sorted input takes a `JSON.stringify` fast path at a third of the cost.
 */
export function canonicalJson(value: unknown): string {
  return isCanonical(value) ? JSON.stringify(value) : sortedJson(value);
}

/** Whether JSON.stringify writes the value as `sortedJson` does: plain data, with all keys in order. */
function isCanonical(value: unknown): boolean {
  if (typeof value !== "object")
    return typeof value === "string" || typeof value === "number" || typeof value === "boolean";
  if (value === null) return true;
  if (Array.isArray(value)) return value.every(isCanonical);
  if (Object.getPrototypeOf(value) !== Object.prototype) return false;
  const record = value as Record<string, unknown>;
  let before = "";
  for (const key in record) {
    if (key < before || !isCanonical(record[key])) return false;
    before = key;
  }
  return true;
}

function sortedJson(value: unknown): string {
  if (value === null || typeof value !== "object") return JSON.stringify(value) ?? "null";
  if (Array.isArray(value)) return `[${value.map((item) => sortedJson(item)).join(",")}]`;
  const record = value as Record<string, unknown>;
  let text = "";
  // The default `sort()` orders strings by code unit.
  for (const key of Object.keys(record).sort()) {
    const item = record[key];
    if (item === undefined) continue;
    text += `${text === "" ? "{" : ","}${JSON.stringify(key)}:${sortedJson(item)}`;
  }
  return text === "" ? "{}" : `${text}}`;
}
