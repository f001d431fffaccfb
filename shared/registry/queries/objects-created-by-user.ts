import type { EpochMs } from "#shared/lib/time.ts";
import { ORIGINS_MAX } from "#shared/registry/limits.ts";
import { tokensById } from "./join-tokens.ts";
import { usersByUid } from "./users.ts";
import { type Job, hasEnded } from "#shared/registry/records/job.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Provenance } from "#shared/registry/records/creator-chain.ts";
import type { Receiver } from "#shared/registry/records/webhook-receiver.ts";
import type { JoinToken } from "#shared/registry/records/join-token.ts";
import type { User } from "#shared/registry/records/user.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Objects created by a user that grant access or keep running without that user. */
export interface CreatedObjects {
  readonly users: readonly User[];
  /** Existing accounts to which the user gave a password or the admin role. */
  readonly changed: readonly User[];
  readonly receivers: readonly Receiver[];
  /** Unused join tokens that the user created. */
  readonly tokens: readonly JoinToken[];
  readonly members: readonly Member[];
  /** Unfinished jobs that the user submitted. */
  readonly jobs: readonly Job[];
}

/** Returns the provenance chain to record for a user or host that `by` adds now. */
export function originOf({ users }: Readonly<RegistryState>, by: string, at: EpochMs): Provenance {
  return [{ by, at }, ...(users.get(by)?.from ?? [])].slice(0, ORIGINS_MAX);
}

/** Returns the objects created from `since` on by a user, or by users whom they granted access in that period. */
export function objectsCreatedBy(
  state: Readonly<RegistryState>,
  name: string,
  since: EpochMs,
): CreatedObjects {
  const isTheirs = (by: string, at: EpochMs): boolean => tracesBackTo(originOf(state, by, at), name, since);
  const isFrom = ({ from = [] }: Pick<User, "from">): boolean => tracesBackTo(from, name, since);
  const users = usersByUid(state).filter((user) => user.name !== name && isFrom(user));
  return {
    users: users.filter(({ createdAt }) => createdAt >= since),
    changed: users.filter(({ createdAt }) => createdAt < since),
    receivers: [...state.receivers.values()].filter(({ by, createdAt }) => isTheirs(by, createdAt)),
    tokens: tokensById(state).filter(
      ({ usedBy, createdBy, createdAt }) => usedBy === null && isTheirs(createdBy, createdAt),
    ),
    members: [...state.members.values()].filter(isFrom),
    jobs: [...state.jobs.values()].filter((job) => !hasEnded(job) && isTheirs(job.by, job.receivedAt)),
  };
}

/** Whether a provenance chain reaches `name`. It stops at users added before `since`, who count as independent. */
function tracesBackTo(from: Provenance, name: string, since: EpochMs): boolean {
  const end = from.findIndex(({ by, at }) => by === name || at < since);
  const found = from[end];
  return found?.by === name && found.at >= since;
}
