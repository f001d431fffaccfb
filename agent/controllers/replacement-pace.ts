import type { ClusterView } from "#agent/ports/controllers.ts";
import type { Membership } from "#agent/ports/membership.ts";
import { isAliveOrSuspect } from "#shared/issues/rule-types.ts";
import { massFailureOf, PACE_INTERVAL_MS } from "#shared/registry/queries/mass-failure.ts";

/** Limits how fast one controller replaces the work of silent hosts during a mass failure. */
export class ReplacementPace {
  readonly #membership: Pick<Membership, "view">;
  /** The replacements that were admitted in the current interval. */
  readonly #admitted = new Set<string>();
  #intervalEndsMs = -Infinity;
  #limit = { atMs: NaN, max: Infinity };

  constructor(deps: { readonly membership: Pick<Membership, "view"> }) {
    this.#membership = deps.membership;
  }

  hasRoom({ state, nowMs }: Pick<ClusterView, "state" | "nowMs">): boolean {
    if (nowMs >= this.#intervalEndsMs) this.#admitted.clear();
    if (nowMs !== this.#limit.atMs) {
      const failure = massFailureOf(state, (peer) => !isAliveOrSuspect(this.#membership.view(peer)));
      this.#limit = { atMs: nowMs, max: failure?.replacementsMax ?? Infinity };
    }
    return this.#admitted.size < this.#limit.max;
  }

  /** Returns whether the replacement of `id` may start now, and counts it if so. */
  admits(id: string, view: Pick<ClusterView, "state" | "nowMs">): boolean {
    if (!this.hasRoom(view)) return this.#admitted.has(id);
    if (this.#admitted.size === 0) this.#intervalEndsMs = view.nowMs + PACE_INTERVAL_MS;
    this.#admitted.add(id);
    return true;
  }
}
