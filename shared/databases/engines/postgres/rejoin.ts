import { historyWithin, positionIn, splitWalPosition, type History } from "./timelines.ts";

/** The WAL that a server has. */
export interface WalExtent {
  /** Identifies the run of `initdb` that the data descends from. */
  readonly systemId: string;
  /** The history of the newest timeline that the server has WAL of. */
  readonly history: History;
  readonly endLsn: number;
}

/** How a replica gets to stream from its primary. */
export type Rejoin =
  | { readonly type: "follow" }
  /** `forkLsn`: where the replica's WAL begins to differ. */
  | { readonly type: "rewind"; readonly forkLsn: number }
  | { readonly type: "resync"; readonly reason: string };

/**
 * @param target The timeline that the replica's recovery aims at. It stays stuck on one that the primary never had.
 * @param oldestLsn The start of the primary's oldest WAL segment.
 */
export function rejoinOf(
  replica: WalExtent & { readonly target: number },
  primary: WalExtent & { readonly oldestLsn: number },
): Rejoin {
  const resync = (reason: string): Rejoin => ({ type: "resync", reason });
  if (replica.systemId !== primary.systemId) return resync("the replica's data is from another database");
  const { timeline } = splitWalPosition(positionIn(replica.history, replica.endLsn));
  // Both happen only after the registry was recovered from a backup, and so has counted some timelines twice.
  if (timeline > primary.history.timeline) return resync("the replica has writes that the primary lacks");
  if (hasNamesake(replica.history, primary.history))
    return resync("the replica and the primary have different timelines with one number");
  const forkLsn = forkOf(replica.history, primary.history);
  if (Math.min(forkLsn, replica.endLsn) < primary.oldestLsn)
    return resync("the primary no longer has the WAL that the replica needs");
  const isOnTrack = [replica.history.timeline, replica.target].every(
    (one) => historyWithin(primary.history, one) !== null,
  );
  return isOnTrack && replica.endLsn <= forkLsn
    ? { type: "follow" }
    : { type: "rewind", forkLsn: Math.min(forkLsn, replica.endLsn) };
}

const stagesOf = ({ timeline, ancestors }: History) => [...ancestors, { timeline, endLsn: Infinity }];

/** Returns the LSN up to which two histories are the same. */
export function forkOf(one: History, other: History): number {
  const theirs = stagesOf(other);
  let forkLsn = 0;
  for (const [at, { timeline, endLsn }] of stagesOf(one).entries()) {
    const stage = theirs[at];
    if (stage?.timeline !== timeline) break;
    forkLsn = Math.min(endLsn, stage.endLsn);
  }
  return forkLsn;
}

function hasNamesake(one: History, other: History): boolean {
  return stagesOf(one).some(({ timeline }) => {
    const theirs = historyWithin(other, timeline);
    return theirs !== null && JSON.stringify(theirs) !== JSON.stringify(historyWithin(one, timeline));
  });
}
