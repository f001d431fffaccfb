import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { rolesOf } from "#shared/cluster/voters/roles.ts";
import { SETTINGS_DEFAULT } from "#shared/registry/records/cluster.ts";

export type NodeRole = "master" | "master-candidate" | "regular" | "drained" | "offline";

export const ROLE_LETTERS = {
  master: "M",
  "master-candidate": "C",
  regular: "R",
  drained: "D",
  offline: "O",
} as const satisfies Record<NodeRole, string>;

export const RoleName = Type.Enum(Object.keys(ROLE_LETTERS));

/**
 * Returns each node's Ganeti role: the leader is `master`; voters and standbys are candidates. An unresponsive node
 * keeps its role until it is marked failed, then is `offline`, because Ganeti's htools fail on a node that is neither
 * offline nor reachable.
 */
export function currentNodeRoles({
  registry,
  status,
}: Pick<Queries, "registry" | "status">): ReadonlyMap<MemberId, NodeRole> {
  const { leader, config } = status();
  const members = [...registry.members.values()];
  const roles = rolesOf({
    members,
    config,
    leader,
    isAlive: () => true,
    poolSize: (registry.cluster?.settings ?? SETTINGS_DEFAULT).candidatePoolSize,
  });
  return new Map(
    members.map((member) => {
      const { peer, outOfService, failedAt } = member;
      if (peer === leader) return [peer, "master"];
      if (outOfService !== undefined) return [peer, outOfService];
      if (failedAt !== null) return [peer, "offline"];
      // A node that was just barred from candidacy may briefly remain a voter.
      const isCandidate = roles.get(peer) !== "learner" && member.candidacy !== "never";
      return [peer, isCandidate ? "master-candidate" : "regular"];
    }),
  );
}
