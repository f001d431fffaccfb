import type { ClusterIdentity } from "./cluster-stores.ts";
import type { VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import type { Role } from "#shared/cluster/consensus/raft-interface.ts";
import type { ErrorFacts } from "#shared/errors/kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { ResponseOf, Command } from "#shared/registry/command-catalog.ts";
import type { Expectation } from "#shared/registry/command-envelope.ts";
import type { Via } from "#shared/registry/records/audit.ts";
import type { Login } from "#shared/registry/records/user.ts";
import type { Change, CommandResult, RegistryState } from "#shared/registry/state.ts";
import type { Topic } from "#shared/registry/tables.ts";

export interface RegistryStatus {
  readonly role: Role | "learner";
  readonly term: number;
  readonly leader: MemberId | null;
  readonly applied: number;
  readonly commit: number;
  readonly config: VoterConfig;
  /**
   * Staleness of the local state: monotonic time since this agent was last known to have all committed entries. 0 on a
   * leader with a live quorum; null if it never was.
   */
  readonly ageMs: number | null;
  /** Whether writes can currently succeed, in this agent's view. If not, `missing` lists the absent voters. */
  readonly quorum: boolean;
  readonly missing: readonly MemberId[];
  /** True if no leader has a confirmed quorum, but enough voters appear reachable to elect one. */
  readonly electing: boolean;
  /** Cause and remedy if registry log entries are no longer being applied. Stale reads are still served. */
  readonly halted: string | null;
  /** Set, along with `halted`, while a full disk pauses consensus on this host. Clears automatically. */
  readonly diskFull?: ErrorFacts["disk_full"];
  /** True if the local registry has diverged and must not be served until replaced. `halted` has the reason. */
  readonly quarantined: boolean;
}

export interface Submitted<C extends Command = Command> {
  /** Log index at which the command took effect (the first one, for a repeated idempotency key). */
  readonly index: number;
  readonly result: CommandResult<ResponseOf<C["type"]>>;
}

export interface SubmitOptions {
  readonly by: string;
  /** The requesting user's login. The command applies only while it is valid and the user's role permits. */
  readonly login?: Login;
  /** The API request that caused the command. If set, the change is recorded in the audit log. */
  readonly via?: Via;
  readonly key?: string;
  /** Applies the change only if the record has this version, otherwise fails with `precondition_failed`. */
  readonly expect?: Expectation;
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

/** The replicated registry as the rest of the agent sees it. */
export interface Registry {
  /** Live read-only registry state, consistent only between two awaits. Individual records may be retained. */
  readonly state: Readonly<RegistryState>;
  status(): RegistryStatus;
  /**
   * Proposes a command through the leader and resolves once it is applied locally. A reducer's refusal is a result, not
   * a rejection.
   *
   * Rejects with `quorum_lost` or `disk_full` (definitely not in the log), `outcome_unknown` (possibly in the log),
   * `overloaded`, `not_in_cluster`, `idempotency_key_reused`, or `upgrade_required` (a member does not support the
   * command).
   */
  submit<C extends Command>(command: C, options: SubmitOptions): Promise<Submitted<C>>;
  /** Waits until everything committed anywhere before the call is applied here (ReadIndex). Rejects with quorum_lost. */
  readBarrier(options: { readonly timeoutMs: number; readonly signal?: AbortSignal }): Promise<number>;
  /** Waits for a log index to apply here. Rejects with index_not_reached, or overloaded beyond INDEX_WAITERS_MAX. */
  waitForIndex(
    index: number,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<number>;
  /** Calls back synchronously after each applied log entry that changed the registry, with that entry's changes. */
  onChange(listener: (changes: readonly Change[]) => void): Disposable;
  /** Calls back synchronously on each change to these registry topics, or with null if a snapshot replaced them. */
  watch(topics: readonly Topic[], listener: (changes: readonly Change[] | null) => void): Disposable;
  /** Fires when a snapshot replaces the whole state. Incremental consumers must then resynchronize. */
  onReset(listener: (index: number) => void): Disposable;
  /** Leader only: hands leadership over before this agent stops. Resolves when done, impossible, or after timeoutMs. */
  transferLeadership(timeoutMs: number): Promise<void>;
}

/** Leadership and voter changes. Any agent accepts them and the leader executes them. */
export interface Voting {
  /**
   * Transfers leadership to `to`, or to the best voter if null, and returns the new leader. Rejects with
   * `change_refused` if the target is a non-voter, unresponsive or too far behind, or there is no candidate, and with
   * `quorum_lost` if there is no leader.
   */
  lead(to: MemberId | null): Promise<MemberId>;
  /**
   * Revokes a member's vote before its removal and withholds it for 30 s. Resolves once committed. Rejects with
   * `change_refused` if too few remaining voters respond, or `quorum_lost` if there is no leader.
   */
  revokeVote(peer: MemberId): Promise<void>;
}

export interface LocalRegistryCopy {
  readonly identity: ClusterIdentity;
  /** State after all log entries, even those not known to be committed, as a quorum may have acknowledged them. */
  readonly state: RegistryState;
}

/** How this agent enters, follows and leaves a cluster; for bootstrap. Implemented by the composition root. */
export interface ClusterRuntime {
  readonly registry: Registry;
  /** Starts a new cluster with this agent as its only voter; the registry is empty and writable when it resolves. Durable. */
  found(cluster: ClusterIdentity): Promise<void>;
  /** Becomes a member that pulls the registry from the contacts. Durable; resolves once started, not once caught up. */
  follow(cluster: ClusterIdentity): Promise<void>;
  /** Reads this host's registry copy from disk, or null without a cluster. Rejects with `StoreDamaged`. */
  copy(): Promise<LocalRegistryCopy | null>;
  /**
   * Replaces all local cluster state with `state` and makes this host the only voter. The registry is writable on
   * return. Durable and atomic: a crash leaves either the old or the new cluster intact.
   */
  recover(cluster: ClusterIdentity, state: RegistryState): Promise<void>;
  /** Reverses creating or joining a cluster: stops, then deletes the log, snapshots and cluster identity. */
  forget(): Promise<void>;
}
