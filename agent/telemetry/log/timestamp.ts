let cachedSecondMs = -1;
let cachedPrefix = "";

/**
 * Formats epoch milliseconds as pino's time field: `,"time":"2026-01-01T00:00:00.000Z"`. Cached per second, because
 * formatting a date costs as much as the rest of a short line and a busy agent logs thousands per second.
 */
export function isoTime(atMs: number): string {
  const ms = atMs % 1000;
  if (atMs - ms !== cachedSecondMs) {
    cachedSecondMs = atMs - ms;
    cachedPrefix = `,"time":"${new Date(cachedSecondMs).toISOString().slice(0, -"000Z".length)}`;
  }
  return `${cachedPrefix}${ms < 10 ? "00" : ms < 100 ? "0" : ""}${ms}Z"`;
}
