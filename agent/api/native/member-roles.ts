import type { Queries } from "#agent/api/ports.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { rolesOf, type MemberRole } from "#shared/cluster/voters/roles.ts";
import { SETTINGS_DEFAULT } from "#shared/registry/records/cluster.ts";

/** Returns each member's role, based on this agent's view of leadership and liveness. */
export function currentMemberRoles(queries: Queries): ReadonlyMap<MemberId, MemberRole> {
  const { leader, config } = queries.status();
  const { cluster, members } = queries.registry;
  return rolesOf({
    members: [...members.values()],
    config,
    leader,
    isAlive: (peer) => peer === queries.agent.peer || queries.membership.isAlive(peer),
    poolSize: (cluster?.settings ?? SETTINGS_DEFAULT).candidatePoolSize,
  });
}
