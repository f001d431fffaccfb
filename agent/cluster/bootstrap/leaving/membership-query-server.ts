import type { SplitBrainTracker } from "./split-brain-tracker.ts";
import {
  requireServingCluster,
  type ServedClusterDeps,
} from "#agent/cluster/bootstrap/admission/require-serving-cluster.ts";
import type {
  MembershipQuery,
  MembershipReply,
} from "#agent/cluster/bootstrap/protocol/membership-query-messages.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import { hadLeaderAfterRecovery, findDivergingRecovery } from "#shared/cluster/bootstrap/split-brain.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";

export interface MembershipServerDeps extends ServedClusterDeps {
  readonly split: Pick<SplitBrainTracker, "current" | "isYielding" | "report">;
  readonly clock: Clock;
}

/**
 * Responds to hosts that query whether they are still members. A host of an earlier incarnation also gets the point
 * where the logs diverged, and its query shows whether that incarnation is still live, so this side detects the split
 * brain too.
 */
export class MembershipServer {
  readonly #deps: MembershipServerDeps;

  constructor(deps: MembershipServerDeps) {
    this.#deps = deps;
  }

  async handle(channel: NonMemberChannel, query: MembershipQuery): Promise<void> {
    const { registry, split } = this.#deps;
    const client = channel.remote;
    const own = await requireServingCluster(this.#deps);
    const { clusterId, incarnation } = own;
    const earlier = query.cluster_id === clusterId && query.incarnation < incarnation;
    const { leader, quorum } = registry.status();
    await channel.send({
      cluster_id: clusterId,
      incarnation,
      removed_at: registry.state.tombstones.get(client) ?? null,
      lives: leader !== null && quorum && !split.isYielding,
      ...(earlier ? { parting: this.#describeDivergence(client, query, own) } : {}),
    } satisfies MembershipReply);
  }

  #describeDivergence(
    client: MemberId,
    { incarnation, led_ms_ago: ledMsAgo }: MembershipQuery,
    { recoveries = [] }: ClusterIdentity,
  ): NonNullable<MembershipReply["parting"]> {
    const { registry, clock, split } = this.#deps;
    const recovery = findDivergingRecovery(incarnation, recoveries);
    const recoveredAt = recovery?.at ?? registry.state.cluster?.recoveredAt ?? null;
    const recoveredMsAgo = recoveredAt === null ? null : Math.max(0, clock.now() - recoveredAt);
    // The recovery's log index is meaningful only if it started from the querying host's incarnation.
    const index = recovery?.incarnation === incarnation ? recovery.index : null;
    if (recoveredMsAgo !== null && hadLeaderAfterRecovery(ledMsAgo ?? null, recoveredMsAgo)) {
      const partedAt = index === null ? null : index + RECOVERY_INDEX_GAP;
      split.report({ incarnation, peer: client, partedAt });
    }
    const knowsSplit = split.current?.incarnation === incarnation;
    return { recovered_ms_ago: recoveredMsAgo, index, knows_split: knowsSplit };
  }
}
