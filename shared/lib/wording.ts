const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
/** More names than that are counted. */
const NAMED_MAX = 5;

/** `25169526784` → `23.4 GiB` */
export function inBytes(value: number): string {
  const power = Math.min(UNITS.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  const scaled = value / 1024 ** power;
  return `${power === 0 ? scaled : scaled.toFixed(1)} ${UNITS[power]}`;
}

/** A span of time in the one unit that fits: `0.4 s`, `12 s`, `5 min`, `3 h`, `9 days`. */
export function roughly(ms: number): string {
  const seconds = Math.abs(ms) / 1000;
  if (seconds < 120) return `${seconds.toFixed(seconds < 10 ? 1 : 0)} s`;
  const minutes = Math.round(seconds / 60);
  if (minutes < 120) return `${minutes} min`;
  return minutes < 48 * 60 ? `${Math.round(minutes / 60)} h` : `${Math.round(minutes / 1440)} days`;
}

/** `a, b, c, d, e and 7 more` */
export function someOf(names: readonly string[]): string {
  const more = names.length - NAMED_MAX;
  return names.slice(0, NAMED_MAX).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

/** One word for a shell, whatever is in it. */
export function shellWord(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`;
}

/** What a command that is to be typed calls something: its name, unless a shell or the command might take that for something else. */
export function typedName(name: string, id: string): string {
  return /^[A-Za-z][\w.:-]*$/.test(name) ? name : shellWord(id);
}
