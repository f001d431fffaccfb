const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const LISTED_NAMES_MAX = 5;

export function formatBytes(value: number): string {
  const power = Math.min(UNITS.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  const scaled = value / 1024 ** power;
  return `${power === 0 ? scaled : scaled.toFixed(1)} ${UNITS[power]}`;
}

/** Formats a duration in a single suitable unit: `0.4 s`, `12 s`, `5 min`, `3 h`, `9 days`. */
export function formatDuration(ms: number): string {
  const seconds = Math.abs(ms) / 1000;
  if (seconds < 120) return `${seconds.toFixed(seconds < 10 ? 1 : 0)} s`;
  const minutes = Math.round(seconds / 60);
  if (minutes < 120) return `${minutes} min`;
  return minutes < 48 * 60 ? `${Math.round(minutes / 60)} h` : `${Math.round(minutes / 1440)} days`;
}

/** Formats names like `a, b, c, d, e and 7 more`. */
export function formatNameList(names: readonly string[]): string {
  const more = names.length - LISTED_NAMES_MAX;
  return names.slice(0, LISTED_NAMES_MAX).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

export function shellQuote(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`;
}

/** Returns an object's name for a suggested command, or its ID if the shell or CLI could misread the name. */
export function cliNameOrId(name: string, id: string): string {
  return /^[A-Za-z][\w.:-]*$/.test(name) ? name : shellQuote(id);
}
