import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { assignedRolesOf } from "#shared/cluster/voters/assigned-roles.ts";
import type { MemberId } from "#shared/lib/ids.ts";

export type NodeRole = "master" | "master-candidate" | "regular" | "drained" | "offline";

export const ROLE_LETTERS = {
  master: "M",
  "master-candidate": "C",
  regular: "R",
  drained: "D",
  offline: "O",
} as const satisfies Record<NodeRole, string>;

export const RoleName = Type.Enum(Object.keys(ROLE_LETTERS));

/** Returns each node's Ganeti role. A failed node is `offline`: htools fail on one that is neither that nor reachable. */
export function currentNodeRoles(
  queries: Pick<Queries, "registry" | "status">,
): ReadonlyMap<MemberId, NodeRole> {
  return new Map(
    assignedRolesOf(queries)
      .entries()
      .map(([peer, role]) => [
        peer,
        role === "leader" ? "master" : role === "candidate" ? "master-candidate" : role,
      ]),
  );
}
