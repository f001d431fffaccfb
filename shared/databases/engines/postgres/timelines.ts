import { splitPosition, timelineOf, type Position } from "#shared/model/replication-positions.ts";

// Each promotion starts a timeline. PostgreSQL takes the first number that the promoted server has no history file for,
// so two servers can take the same one, and their WAL would be indistinguishable. Muster therefore counts timelines in the
// registry, and fills the gaps with placeholder files. Timeline and LSN then order replicas like Raft's term and index.

export const SEGMENT_BYTES = 16 * 2 ** 20;
/** The timeline of `initdb`, on which no write is ever accepted. */
export const INITIAL_TIMELINE = 1;
/** A history file without ancestors. Recovery never follows it, because it descends from no timeline. */
const PLACEHOLDER_HISTORY = "# This timeline is not part of the database's history.\n";

/** A timeline, and the LSN at which each of its ancestors ended, oldest first. */
export interface History {
  readonly timeline: number;
  readonly ancestors: readonly { readonly timeline: number; readonly endLsn: number }[];
}

export function parseLsn(text: string): number {
  const [high = "0", low = "0"] = text.split("/");
  return Number.parseInt(high, 16) * 2 ** 32 + Number.parseInt(low, 16);
}

export function formatLsn(lsn: number): string {
  return `${Math.floor(lsn / 2 ** 32).toString(16)}/${(lsn % 2 ** 32).toString(16)}`.toUpperCase();
}

export function historyFileName(timeline: number): string {
  return `${timeline.toString(16).toUpperCase().padStart(8, "0")}.history`;
}

/** Returns the timeline that a file in `pg_wal` has the history of, or null for any other file. */
export function parseHistoryFileName(name: string): number | null {
  return /^[\dA-F]{8}\.history$/.test(name) ? Number.parseInt(name, 16) : null;
}

/** Returns where a WAL segment begins, or null for any other file. */
export function parseSegmentName(name: string): { readonly timeline: number; readonly lsn: number } | null {
  if (!/^[\dA-F]{24}$/.test(name)) return null;
  const partAt = (start: number): number => Number.parseInt(name.slice(start, start + 8), 16);
  return { timeline: partAt(0), lsn: partAt(8) * 2 ** 32 + partAt(16) * SEGMENT_BYTES };
}

export function parseHistory(timeline: number, text: string): History {
  const ancestors = [...text.matchAll(/^(\d+)\t([\dA-F]+\/[\dA-F]+)/gm)].map(([, parent, end = ""]) => ({
    timeline: Number(parent),
    endLsn: parseLsn(end),
  }));
  return { timeline, ancestors };
}

export function isPlaceholder({ timeline, ancestors }: History): boolean {
  return timeline !== INITIAL_TIMELINE && ancestors.length === 0;
}

/** Returns the history of one of a timeline's ancestors or of itself, or null for any other timeline. */
export function historyWithin(history: History, timeline: number): History | null {
  if (timeline === history.timeline) return history;
  const at = history.ancestors.findIndex((one) => one.timeline === timeline);
  return at === -1 ? null : { timeline, ancestors: history.ancestors.slice(0, at) };
}

/** Returns the history files, by name, that a server with this history has for all timelines up to `last`. */
export function historyFilesOf(history: History, last = history.timeline): Record<string, string> {
  const files: Record<string, string> = {};
  for (let timeline = INITIAL_TIMELINE + 1; timeline <= last; timeline += 1) {
    const lines = historyWithin(history, timeline)?.ancestors.map(
      (one) => `${one.timeline}\t${formatLsn(one.endLsn)}\tno recovery target specified\n`,
    );
    // PostgreSQL separates the lines in the same way, so an archive finds its files unchanged.
    files[historyFileName(timeline)] = lines?.join("\n") ?? PLACEHOLDER_HISTORY;
  }
  return files;
}

/** Returns the position of WAL that ends at an LSN. At a fork, that is still the ancestor's. */
export function positionIn({ timeline, ancestors }: History, lsn: number): Position {
  return `${ancestors.find(({ endLsn }) => lsn <= endLsn)?.timeline ?? timeline}:${lsn}`;
}

export function splitWalPosition(position: Position): { readonly timeline: number; readonly lsn: number } {
  return { timeline: timelineOf(position), lsn: splitPosition(position).offset };
}
