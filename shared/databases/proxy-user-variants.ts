import type { Login } from "./desired-state.ts";

// A server cannot see which port a client came through, but it can see the client's user. So the proxy logs the application in as a variant of its
// user, with the same password and other permissions. This prevents mistakes; it does not restrain a client that names a variant on purpose.

/** Role of a proxy port's database user. `safe` may write where the application's user may not; `read` never. */
export type PortRole = "safe" | "read";

/** Redis's own user for clients that name none. */
export const DEFAULT_USER = "default";

/** The agent's user in each Redis that it creates, which leaves the default user to applications. */
export const AGENT_USER = "muster-agent";

/** Names a proxy port's variant of a user. Login names cannot contain a colon, so it never collides with one. */
export function portUser(name: string, role: PortRole): string {
  return `${name}:${role}`;
}

/** Whether the application needs no login: it is the default user, with an empty password. */
export function isOpen(user: Login | null): boolean {
  return user?.name === DEFAULT_USER && user.password === "";
}
