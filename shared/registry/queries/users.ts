import { areEquivalentNames } from "#shared/lib/name-matching.ts";
import type { User } from "#shared/registry/records/user.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Finds a user by exact name, or else by a unique equivalent name such as `Admin@Example.com`. */
export function findUserByName(users: ReadonlyMap<string, User>, name: string): User | null {
  const exact = users.get(name);
  if (exact !== undefined) return exact;
  const alike = [...users.values()].filter((user) => areEquivalentNames(user.name, name));
  return alike.length === 1 ? (alike[0] ?? null) : null;
}

/** Returns all users, oldest first, so that all agents agree on the first user. */
export function usersByUid({ users }: Pick<RegistryState, "users">): User[] {
  return [...users.values()].toSorted((a, b) => a.uid - b.uid);
}

export function hasPassword({ verifier }: User): boolean {
  return verifier.stored_key !== "";
}
