const UNITS: Readonly<Record<string, number>> = {
  "": 1,
  b: 1,
  k: 1000,
  kb: 1024,
  m: 1000 ** 2,
  mb: 1024 ** 2,
  g: 1000 ** 3,
  gb: 1024 ** 3,
};

/** Parses a byte count, with optional Redis-style units. Returns null if it is unset or invalid. */
export function parseMemorySize(value: unknown): number | null {
  if (typeof value === "number") return value;
  const [, number, unit = ""] = (typeof value === "string" && /^(\d+)([a-z]*)$/i.exec(value)) || [];
  const factor = UNITS[unit.toLowerCase()];
  return number === undefined || factor === undefined ? null : Number(number) * factor;
}
