import { AppError } from "#shared/errors/app-error.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { NEW_KEY_ADVICE } from "./join-leave-advice-messages.ts";

/** How a joining host's key is already used in the cluster. */
export interface KnownKey {
  /** The member that already has the joining host's key; null when the registry has none. */
  readonly owner: Pick<Member, "uid" | "name" | "addr" | "status" | "failedAt"> | null;
  /** Whether the key's owner is responding as a member, which means that the joiner is a second host. */
  readonly isResponsive: boolean;
  /** Whether the member that has the joining host's key is a voter, or is about to become one. */
  readonly votes: boolean;
}

/**
 * Returns why a host may not join with its key, or null if it may, including when retrying an interrupted join.
 *
 * A former participant that lost its store could contradict its earlier votes and acknowledgements, and could mistake
 * an early configuration, in which it may be the only voter, for the current one.
 */
export function knownKeyRefusal({ owner, isResponsive, votes }: KnownKey): AppError<"config_error"> | null {
  const refuse = (rule: string): AppError<"config_error"> =>
    new AppError("config_error", { field: "node.identity.uid", rule });
  if (owner === null) {
    return votes
      ? refuse(
          `this host has the key of a voter (a voting cluster member), but not that member's data; ${NEW_KEY_ADVICE}, then join`,
        )
      : null;
  }
  const { uid, name, addr, status, failedAt } = owner;
  if (isResponsive) {
    return refuse(
      `another host, ${name} (uid ${uid}) at ${addr}, is alive and has the same key: this host's data directory was cloned from it; ${NEW_KEY_ADVICE}, then join under a unique name`,
    );
  }
  if (status !== "active" && !votes) return null;
  const when = failedAt === null ? `, once \`muster members\` shows ${name} as failed` : "";
  return refuse(
    `this host has the key of ${name} (uid ${uid}), but not its data; ${NEW_KEY_ADVICE}, then replace ${name} by running \`muster join HOST --uid ${uid}\` (API field: node.identity.uid)${when}`,
  );
}
