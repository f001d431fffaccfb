import type { VoterConfig } from "./raft-messages.ts";
import type { MemberId } from "#shared/lib/ids.ts";

interface Followers {
  readonly config: Pick<VoterConfig, "voters">;
  readonly progress: ReadonlyMap<MemberId, { readonly match: number; readonly active: boolean }>;
}

/** Returns the responsive voter with the most up-to-date log (dissertation §3.10), or null. */
export function chooseTransferee(
  { config, progress }: Followers,
  among?: ReadonlySet<MemberId>,
): MemberId | null {
  let best: { readonly peer: MemberId; readonly match: number } | null = null;
  for (const peer of config.voters) {
    const known = progress.get(peer);
    if (among?.has(peer) === false || known?.active !== true || known.match <= (best?.match ?? -1)) continue;
    best = { peer, match: known.match };
  }
  return best?.peer ?? null;
}
