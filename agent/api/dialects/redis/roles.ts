import { Type, type Static } from "typebox";

import { OPERATORS_SINCE, type User } from "#shared/registry/records/user.ts";

import { NotAcceptable } from "./errors.ts";

type Role = User["role"];

/** A role object, by whose number clients give it to a user. */
export const RoleView = Type.Object({ uid: Type.Integer(), name: Type.String(), management: Type.String() });

/** The vendor has no role like that of an operator: its number is ours. */
const OPERATOR_UID = 100;

/** Those that users can have here and keep: the others that are understood come back as one of these. */
const ROLES_SHOWN: readonly Static<typeof RoleView>[] = [
  { uid: 1, name: "Admin", management: "admin" },
  { uid: 3, name: "Cluster Viewer", management: "cluster_viewer" },
  { uid: OPERATOR_UID, name: "Operator", management: "operator" },
];

/** Those that can be given at this level of the rules. */
export function rolesAt(level: number): Static<typeof RoleView>[] {
  return ROLES_SHOWN.filter(({ uid }) => uid !== OPERATOR_UID || level >= OPERATORS_SINCE);
}

/** The vendor's numbers of its own roles that come closest: Admin and Cluster Viewer. */
export const ROLE_UIDS = { admin: 1, operator: OPERATOR_UID, viewer: 3 } as const satisfies Record<
  Role,
  number
>;

/** The vendor's roles that grant no more than looking, and ours. */
const ROLES: Readonly<Record<string, Role>> = {
  admin: "admin",
  operator: "operator",
  viewer: "viewer",
  cluster_viewer: "viewer",
  db_viewer: "viewer",
};
const UIDS: Readonly<Record<number, Role>> = {
  1: "admin",
  3: "viewer",
  5: "viewer",
  [OPERATOR_UID]: "operator",
};

/**
 * The role that a request names, by its word or its number; null when by neither. A role that would grant something in between is refused
 * rather than rounded. Throws NotAcceptable.
 */
export function roleOf(said: {
  readonly role?: string | undefined;
  readonly role_uids?: readonly number[] | undefined;
}): Role | null {
  const { role = "", role_uids: uids = [] } = said;
  const byWord = role === "" ? [] : [Object.hasOwn(ROLES, role) ? ROLES[role] : undefined];
  const found = new Set([...byWord, ...uids.map((uid) => UIDS[uid])]);
  if (found.size === 0) return null;
  const [first] = found;
  if (found.size === 1 && first !== undefined) return first;
  const words = Object.keys(ROLES).join(", ");
  const numbers = Object.keys(UIDS).join(", ");
  const rule = `must be one of ${words} (role_uids: ${numbers}), and only one`;
  throw new NotAcceptable("role_not_supported", { field: role === "" ? "role_uids" : "role", rule });
}
