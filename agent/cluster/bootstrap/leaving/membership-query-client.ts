import { timeLimit } from "#agent/cluster/bootstrap/attempt/timeouts.ts";
import {
  MembershipReply,
  type MembershipQuery,
} from "#agent/cluster/bootstrap/protocol/membership-query-messages.ts";
import { receive } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { PeerAddresses, JoinTransport } from "#agent/ports/mesh-transport.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";

const RESPONSE_TIMEOUT_MS = 4000;

export interface MembershipClientDeps {
  readonly transport: Pick<JoinTransport, "openJoin">;
  readonly clock: Clock;
  readonly log: Log;
}

export function membershipQuery({ clusterId, incarnation }: ClusterIdentity): MembershipQuery {
  return { v: 1, ask: "membership", cluster_id: clusterId, incarnation };
}

/** Queries a member whether this host belongs to its cluster. Returns null without a valid response. */
export async function queryMembership(
  { transport, clock, log }: MembershipClientDeps,
  target: PeerAddresses,
  query: MembershipQuery,
  stop: AbortSignal,
): Promise<MembershipReply | null> {
  await using limit = timeLimit(clock, RESPONSE_TIMEOUT_MS, stop);
  const { signal } = limit;
  try {
    await using channel = await transport.openJoin(target, signal);
    await channel.send(query);
    return await receive(channel, MembershipReply, { timeoutMs: RESPONSE_TIMEOUT_MS, signal });
  } catch (error) {
    log.debug({ peer: target.peer, err: error }, "membership query failed");
    return null;
  }
}
