import { Type, type Static } from "typebox";

import type { User } from "#shared/registry/records/user.ts";

import { NotAcceptable } from "./errors.ts";
import { ROLE_UIDS } from "#shared/contract/users.ts";

type Role = User["role"];

export const RoleView = Type.Object({ uid: Type.Integer(), name: Type.String(), management: Type.String() });

/** The roles that users can hold. Other accepted roles map to one of these. */
export const CANONICAL_ROLES: Static<typeof RoleView>[] = [
  { uid: 1, name: "Admin", management: "admin" },
  { uid: 3, name: "Cluster Viewer", management: "cluster_viewer" },
  { uid: ROLE_UIDS.operator, name: "Operator", management: "operator" },
  { uid: ROLE_UIDS.deployer, name: "Deployer", management: "none" },
];

/** Accepted role names: Muster's, plus Redis Enterprise's read-only roles. */
const ROLES: Readonly<Record<string, Role>> = {
  admin: "admin",
  operator: "operator",
  deployer: "deployer",
  viewer: "viewer",
  cluster_viewer: "viewer",
  db_viewer: "viewer",
};
const UIDS: Readonly<Record<number, Role>> = {
  1: "admin",
  3: "viewer",
  5: "viewer",
  [ROLE_UIDS.operator]: "operator",
  [ROLE_UIDS.deployer]: "deployer",
};

/** Resolves a role by name or uid; null if neither is set. Throws `NotAcceptable` without an exact equivalent. */
export function roleOf(body: {
  readonly role?: string | undefined;
  readonly role_uids?: readonly number[] | undefined;
}): Role | null {
  const { role = "", role_uids: uids = [] } = body;
  const byName = role === "" ? [] : [Object.hasOwn(ROLES, role) ? ROLES[role] : undefined];
  const found = new Set([...byName, ...uids.map((uid) => UIDS[uid])]);
  if (found.size === 0) return null;
  const [first] = found;
  if (found.size === 1 && first !== undefined) return first;
  const words = Object.keys(ROLES).join(", ");
  const numbers = Object.keys(UIDS).join(", ");
  const rule = `must be exactly one of ${words} (role_uids: ${numbers})`;
  throw new NotAcceptable("role_not_supported", { field: role === "" ? "role_uids" : "role", rule });
}
