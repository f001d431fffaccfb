import { whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { ReconciledGroup } from "#shared/registry/queries/reconciled-groups.ts";

/** A host gets instances only to spread a group once it has been in service for this long. */
const STEADY_HOST_MS = 15_000;
const ROUND_EVERY_MS = 5000;
const GROUPS_PER_ROUND_MAX = 16;
/** If neither a group nor the hosts have changed, only capacity that has become free can make a difference. */
const RETRY_MS = 300_000;
const NO_HOSTS: ReadonlySet<MemberId> = new Set();

/** Decides when the leader tries to spread which group, since each try costs a placement. Times are monotonic. */
export class SpreadSchedule {
  nextRoundMs = 0;
  readonly #inServiceSinceMs = new Map<MemberId, number>();
  /** The groups that were tried with the present hosts, each at one revision. */
  readonly #tried = new Map<string, { readonly revision: number; readonly atMs: number }>();
  #steady = NO_HOSTS;
  #triesLeft = 0;

  /** Must be called before each pass over the groups. */
  update(view: ClusterView, nowMs: number): void {
    const sinceMs = this.#inServiceSinceMs;
    const members = [...view.registry.members.values()];
    const inService = new Set(
      members.filter((one) => whyUnschedulable(view, one) === null).map(({ peer }) => peer),
    );
    for (const peer of sinceMs.keys()) if (!inService.has(peer)) sinceMs.delete(peer);
    for (const peer of inService) if (!sinceMs.has(peer)) sinceMs.set(peer, nowMs);
    this.#triesLeft = nowMs < this.nextRoundMs ? 0 : GROUPS_PER_ROUND_MAX;
    if (this.#triesLeft === 0) return;
    this.nextRoundMs = nowMs + ROUND_EVERY_MS;
    const steady = new Set(
      [...sinceMs].flatMap(([peer, ms]) => (nowMs - ms >= STEADY_HOST_MS ? [peer] : [])),
    );
    const hasNewHost = !steady.isSubsetOf(this.#steady);
    for (const [id, { atMs }] of this.#tried)
      if (hasNewHost || nowMs - atMs >= RETRY_MS) this.#tried.delete(id);
    this.#steady = steady;
  }

  /** Returns the hosts that a group may spread to now, and counts that as its try. */
  hostsFor(
    { id, desired, desiredState: { revision } }: ReconciledGroup,
    nowMs: number,
  ): ReadonlySet<MemberId> {
    if (this.#triesLeft === 0 || desired < 2 || this.#tried.get(id)?.revision === revision) return NO_HOSTS;
    this.#triesLeft -= 1;
    this.#tried.set(id, { revision, atMs: nowMs });
    return this.#steady;
  }
}
