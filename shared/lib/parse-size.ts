const MIB_PER_UNIT: Readonly<Record<string, number>> = { m: 1, g: 1024, t: 1024 ** 2 };

/** Parses a number of MiB or a string such as `512M`, `1.5Gi` or `2 TiB`. Rounds up like Ganeti; null if invalid. */
export function parseSizeMib(value: unknown): number | null {
  if (typeof value === "number") return Number.isInteger(value) && value >= 0 ? value : null;
  if (typeof value !== "string") return null;
  const [, digits, unit = "m"] = /^\s*(\d{1,12}(?:\.\d{1,6})?)\s*(?:([mgt])i?b?)?\s*$/i.exec(value) ?? [];
  return digits === undefined ? null : Math.ceil(Number(digits) * (MIB_PER_UNIT[unit.toLowerCase()] ?? 1));
}
