import { Type, type Static } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { Issue } from "#shared/model/issues.ts";
import { Nullable } from "#shared/model/nullable.ts";

// The ledger records what has been sent to the webhook, and what has not. It is not in the registry, because it must
// change without a quorum. Hosts exchange their copies instead, and the later change of each notice wins.

/** Keeps a ledger within one mesh frame. */
export const NOTICES_MAX = 2000;
/** How long an ended notice is kept, to overrule the copies in which it is still open. */
const ENDED_KEPT_MS = 24 * 3_600_000;

/** An issue that has lasted long enough to be sent. Times are in epoch milliseconds. */
const Notice = Type.Object({
  kind: Type.String(),
  subject: Type.String(),
  severity: Issue.properties.severity,
  summary: Type.String(),
  sinceMs: Type.Integer(),
  endedMs: Nullable(Type.Integer()),
  /** How often in a row the issue has come back soon after its end. */
  recurrences: Type.Integer(),
  /** Identifies the receiver that has accepted the notice's present state, open or ended. */
  sentTo: Nullable(Type.String()),
  /** Grows with each change of the notice, whatever the clocks say. */
  changedMs: Type.Integer(),
});
export type Notice = Readonly<Static<typeof Notice>>;

export const Ledger = Type.Object({
  /** When a sender last worked on the ledger, to the hour. */
  atMs: Type.Integer(),
  notices: Type.Array(Notice, { maxItems: NOTICES_MAX }),
});
export interface Ledger {
  readonly atMs: number;
  readonly notices: readonly Notice[];
}

export const EMPTY_LEDGER: Ledger = { atMs: 0, notices: [] };

export const keyOf = ({ kind, subject }: Pick<Notice, "kind" | "subject">): string => `${kind}/${subject}`;
export const isOpen = ({ endedMs }: Notice): boolean => endedMs === null;

/** Merges two copies, in any order. One that is too old to be overruled by ended notices is ignored. */
export function mergeLedgers(one: Ledger, other: Ledger): Ledger {
  const atMs = Math.max(one.atMs, other.atMs);
  const notices = [one, other].flatMap((copy) => (atMs - copy.atMs < ENDED_KEPT_MS ? copy.notices : []));
  return ledgerOf(atMs, notices);
}

/** Records changes that a sender makes at the time `now`. */
export function withChanges(
  ledger: Ledger,
  changes: readonly Omit<Notice, "changedMs">[],
  now: number,
): Ledger {
  const atMs = Math.max(now, ledger.atMs + 1);
  return ledgerOf(atMs, [...ledger.notices, ...changes.map((one) => ({ ...one, changedMs: atMs }))]);
}

/** Returns what a receiver has yet to get. A new receiver gets all open issues, but no earlier end. */
export function unsentNotices({ notices }: Ledger, receiver: string): Notice[] {
  return notices.filter((one) => (isOpen(one) ? one.sentTo !== receiver : one.sentTo === null));
}

/** Records that a receiver has accepted notices, except those that have changed meanwhile. */
export function withSent(ledger: Ledger, sent: readonly Notice[], receiver: string, now: number): Ledger {
  const versions = new Map(sent.map((one) => [keyOf(one), one.changedMs]));
  const changes = unsentNotices(ledger, receiver)
    .filter((one) => versions.get(keyOf(one)) === one.changedMs)
    .map((one) => ({ ...one, sentTo: receiver }));
  return changes.length === 0 ? ledger : withChanges(ledger, changes, now);
}

/** Keeps the latest version of each notice, in a canonical order. Beyond the limit, the oldest ended ones go first. */
function ledgerOf(atMs: number, versions: readonly Notice[]): Ledger {
  const notices = [...Map.groupBy(versions, keyOf).values()]
    .map((all) => all.reduce(later))
    .filter((one) => isOpen(one) || atMs - one.changedMs < ENDED_KEPT_MS)
    .toSorted(
      (a, b) =>
        Number(isOpen(b)) - Number(isOpen(a)) || b.changedMs - a.changedMs || byText(keyOf(a), keyOf(b)),
    );
  return { atMs, notices: notices.slice(0, NOTICES_MAX) };
}

/** Every host must choose the same of two versions, even if both were made at the same time. */
function later(one: Notice, other: Notice): Notice {
  const order = one.changedMs - other.changedMs || byText(JSON.stringify(one), JSON.stringify(other));
  return order < 0 ? other : one;
}
