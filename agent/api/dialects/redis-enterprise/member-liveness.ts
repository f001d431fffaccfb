import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { Member } from "#shared/registry/records/member.ts";

/** The Redis Enterprise node statuses that apply to Muster. */
export const NODE_STATUS = Type.Enum(["active", "provisioning", "down"]);
type NodeStatus = "active" | "provisioning" | "down";

/**
 * Returns a member's status as this agent sees it: `provisioning` while it joins and has no registry; `down` if it is
 * marked failed, is dead, or has not been seen yet.
 */
export function livenessOf({ agent, membership }: Queries, member: Member): NodeStatus {
  if (member.failedAt !== null) return "down";
  const self = member.peer === agent.peer;
  if (member.status === "joining")
    return membership.view(member.peer).liveness === "dead" ? "down" : "provisioning";
  return self || membership.isAlive(member.peer) ? "active" : "down";
}

export function hasKnownLeader(queries: Queries): boolean {
  return queries.status().leader !== null;
}
