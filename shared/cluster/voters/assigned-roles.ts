import type { MemberId } from "#shared/lib/ids.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { SETTINGS_DEFAULT } from "#shared/registry/records/cluster.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { rolesOf, type RoleView } from "./roles.ts";
import { isInService } from "#shared/registry/queries/members.ts";

// The roles that an operator assigns to hosts, as opposed to their consensus roles.

type RoleAssignment = CommandOf<"member.assign_role">;
export type AssignedRole = RoleAssignment["role"];

/** One agent's view of the hosts and their votes. */
export interface HostRolesView {
  readonly registry: Readonly<RegistryState>;
  readonly status: () => Pick<RoleView, "leader" | "config">;
  readonly agent: { readonly peer: MemberId };
  readonly membership: { isAlive(peer: MemberId): boolean };
}

/** The parameters by which a job's operation `OP_NODE_SET_PARAMS` shows each role. */
export const ROLE_PARAMS = {
  candidate: { master_candidate: true },
  regular: { master_candidate: false, offline: false, drained: false },
  drained: { drained: true },
  offline: { offline: true },
} as const satisfies Record<AssignedRole, object>;

/** Voters and standbys are candidates. An unresponsive host keeps its role until it is marked failed, then is `offline`. */
export function assignedRolesOf({
  registry,
  status,
}: Pick<HostRolesView, "registry" | "status">): ReadonlyMap<MemberId, AssignedRole | "leader"> {
  const { leader, config } = status();
  const members = [...registry.members.values()];
  const poolSize = (registry.cluster?.settings ?? SETTINGS_DEFAULT).candidatePoolSize;
  const roles = rolesOf({ members, config, leader, isAlive: () => true, poolSize });
  return new Map(
    members.map(({ peer, outOfService, failedAt, candidacy }) => {
      if (peer === leader) return [peer, "leader"];
      if (outOfService !== undefined) return [peer, outOfService];
      if (failedAt !== null) return [peer, "offline"];
      // A host that was just barred from candidacy may briefly remain a voter.
      return [peer, roles.get(peer) !== "learner" && candidacy !== "never" ? "candidate" : "regular"];
    }),
  );
}

/** Builds the command that changes a host's role. `promote` lets another host become a candidate in its place. */
export function roleAssignment(
  view: HostRolesView,
  peer: MemberId,
  role: AssignedRole,
  promote: boolean,
): RoleAssignment {
  const before = assignedRolesOf(view).get(peer);
  return {
    type: "member.assign_role",
    peer,
    role,
    promote,
    // A host that is out of service leads only until another can, which must not prevent its return.
    leads: before === "leader" && isInService(view.registry, peer),
    candidate: before === "candidate",
    answers: before !== undefined && (peer === view.agent.peer || view.membership.isAlive(peer)),
  };
}
