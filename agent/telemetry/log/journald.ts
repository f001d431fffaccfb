import { fstatSync } from "node:fs";

/** Maps log levels to the syslog(3) priorities that journald uses. */
const PRIORITIES: Readonly<Record<string, number>> = {
  trace: 7,
  debug: 7,
  info: 6,
  warn: 4,
  error: 3,
  fatal: 2,
};

/**
 * Returns whether stdout (or stderr, for fd 2) is connected to the systemd journal, by comparing its device and inode
 * with `JOURNAL_STREAM` (systemd.exec(5)).
 */
export function printsToJournal(stream: string | undefined, fd: 1 | 2 = 1): boolean {
  if (stream === undefined) return false;
  try {
    const { dev, ino } = fstatSync(fd);
    return stream === `${dev}:${ino}`;
  } catch {
    return false;
  }
}

/** Prefixes a log line with its syslog priority, which journald strips and uses for `journalctl -p`. */
export function withPriority(line: string): string {
  const [, level = ""] = /^\{"level":"(\w+)"/.exec(line) ?? [];
  const priority = PRIORITIES[level];
  return priority === undefined ? line : `<${priority}>${line}`;
}
