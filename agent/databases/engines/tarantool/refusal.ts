/** An error message from `box.cfg`, and the offending option if known. */
interface Refusal {
  readonly option?: string;
  readonly reason: string;
}

/**
 * Extracts the option from "Incorrect value for option 'readahead': …" or "Can't set option 'wal_mode' dynamically".
 */
const NAMED = /option '([^']+)'(?:: (.*))?/s;

export function readRefusal({ option, reason }: Refusal): {
  readonly option: string;
  readonly reason: string;
} {
  const [, named, rest] = NAMED.exec(reason) ?? [];
  return { option: option ?? named ?? "cfg", reason: (rest ?? reason).replaceAll(/\s+/g, " ") };
}
