import type { ClusterView } from "#agent/ports/controllers.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isOverloaded, OVERLOAD_WAIT_MS } from "#shared/model/overload.ts";
import type { MemberId } from "#shared/lib/ids.ts";

interface Deps {
  readonly registry: Pick<Registry, "status">;
  readonly membership: Pick<Membership, "self">;
}

/** Decides for a controller which hosts have failed. A stalled or partitioned leader sees live hosts as dead. */
export class FailureDetector {
  /** How long a sign of failure must last before this leader believes it. Infinite without quorum. */
  waitMs = Infinity;
  readonly #deps: Deps;
  #absentSinceMs = new Map<MemberId, number>();
  #view: ClusterView | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Must begin each run of the controller. */
  observe(view: ClusterView): void {
    const { registry, membership } = this.#deps;
    const { state, alive, nowMs } = view;
    const absent = state.members.keys().filter((peer) => !alive.has(peer));
    this.#absentSinceMs = new Map(absent.map((peer) => [peer, this.#absentSinceMs.get(peer) ?? nowMs]));
    this.#view = view;
    if (!registry.status().quorum) this.waitMs = Infinity;
    else this.waitMs = isOverloaded(membership.self()) ? OVERLOAD_WAIT_MS : 0;
  }

  isDown(peer: MemberId): boolean {
    if (this.#view === null || this.#view.alive.has(peer)) return false;
    // A host that is no member any more will not return.
    const absentMs = this.#view.nowMs - (this.#absentSinceMs.get(peer) ?? -Infinity);
    return this.waitMs < Infinity && absentMs >= this.waitMs;
  }

  reset(): void {
    this.#absentSinceMs.clear();
    this.#view = null;
  }
}
