import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";

/** Worst local health score (0 to 8) at which a leader still declares hosts dead. See shared/cluster/membership/local-health-multiplier.ts. */
const SCORE_MAX = 2;
/** Highest recent event loop delay at which a leader still declares hosts dead. */
const LOOP_DELAY_MS_MAX = 1000;

interface Deps {
  readonly registry: Pick<Registry, "status">;
  readonly membership: Pick<Membership, "self">;
}

/** Whether this leader can trust its liveness view. If stalled or partitioned, it sees live hosts as dead. */
export function canDetectFailures({ membership, registry }: Deps): boolean {
  const { score, loopDelayMs } = membership.self();
  return score <= SCORE_MAX && loopDelayMs <= LOOP_DELAY_MS_MAX && registry.status().quorum;
}
