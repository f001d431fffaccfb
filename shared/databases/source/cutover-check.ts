import { splitPosition } from "#shared/model/replication-positions.ts";
import { whyStale, type SourceFacts } from "./source-facts.ts";
import { PING_BYTES } from "#shared/databases/engines/redis/replication-stream.ts";

/** What a source's own Sentinels say. */
export interface SentinelReport {
  /** Whether any Sentinel is connected to the source. */
  readonly isWatched: boolean;
  /** The primaries that the Sentinels have announced since the observation began. */
  readonly primaries: readonly { readonly address: string; readonly isSource: boolean }[];
}

interface Objection {
  readonly reason: string;
  /** Set if observing the source for longer may settle it. */
  readonly isPending?: true;
}

/**
 * Returns why a source's latest position may not include its applications' last write, or null. A source that was cut
 * off or deposed is quiet too, so its primary and its Sentinels must have been heard from.
 *
 * @param sentinels Null if the login may not observe them.
 */
export function objectionToCutover(
  before: SourceFacts,
  after: SourceFacts,
  sentinels: SentinelReport | null,
): Objection | null {
  const stale = whyStale(before) ?? whyStale(after);
  if (stale !== null) return { reason: stale };
  const [from, to] = [splitPosition(before.position), splitPosition(after.position)];
  if (from.history !== to.history) return { reason: "it has just restarted or failed over" };
  const isBusy = to.offset - from.offset > PING_BYTES;
  const writes = "it still gets writes; stop its applications first";
  // A snapshot resets the count of changes.
  if (isBusy && before.savedAtS !== after.savedAtS) return { reason: writes, isPending: true };
  if (isBusy && before.changes !== after.changes) return { reason: writes };
  if (isBusy && sentinels === null)
    return {
      reason:
        "it may have Sentinels, which the login cannot observe; permit CLIENT LIST, and SUBSCRIBE to __sentinel__:hello",
    };
  const { upstream } = after;
  const other = sentinels?.primaries.find(({ address, isSource }) =>
    upstream === null ? !isSource : address !== upstream.address,
  );
  if (other !== undefined)
    return { reason: `its Sentinels name ${other.address} as the primary, which may have later writes` };
  if (sentinels?.isWatched === true && sentinels.primaries.length === 0)
    return { reason: "its Sentinels are silent, and may have replaced it", isPending: true };
  if (upstream !== null && to.offset === from.offset)
    return { reason: `it is a replica whose primary ${upstream.address} is silent`, isPending: true };
  return null;
}
