import type { Clock } from "#agent/ports/clock.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** The longest that a host counts as silent before this one has begun to suspect it. */
const DETECTION_MS_MAX = 3000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Clock;
}

/** Knows how long other hosts' agents have been down. */
export class HostDowntimes {
  readonly #deps: Deps;
  readonly #sinceMs = new Map<MemberId, number>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns null if the host is up, or only suspected. Call it also when a host's liveness changes. */
  downMs(peer: MemberId): number | null {
    const { registry, membership, clock } = this.#deps;
    const { liveness, lastSeenMsAgo } = membership.view(peer);
    const isMember = registry.state.members.has(peer);
    if (isMember && liveness === "alive") {
      this.#sinceMs.delete(peer);
      return null;
    }
    // In a large cluster, a host does not hear from each healthy one all the time.
    const sinceMs =
      this.#sinceMs.get(peer) ?? clock.monotonicMs() - Math.min(lastSeenMsAgo ?? 0, DETECTION_MS_MAX);
    this.#sinceMs.set(peer, sinceMs);
    return isMember && liveness === "suspect" ? null : clock.monotonicMs() - sinceMs;
  }
}
