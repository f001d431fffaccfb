import type { MemberId } from "#shared/lib/ids.ts";
import type { EpochMs } from "#shared/lib/time.ts";

/** Actions of the bootstrap API, used as path segment and as `action`. */
export const BOOTSTRAP_ACTIONS = ["create_cluster", "join_cluster", "recover_cluster"] as const;
export type BootstrapAction = (typeof BOOTSTRAP_ACTIONS)[number];

/** Codes from the bootstrap API's "Error codes" table. */
export const BOOTSTRAP_ERROR_CODES = [
  "config_error",
  "connect_error",
  "access_denied",
  "invalid_license",
  "repair_required",
  "insufficient_node_memory",
  "insufficient_node_flash",
  "time_not_sync",
  "rack_id_required",
  "socket_directory_mismatch",
  "node_config_mismatch",
  "path_error",
  "internal_error",
] as const;
export type BootstrapErrorCode = (typeof BOOTSTRAP_ERROR_CODES)[number];

/** Why a bootstrap attempt failed: code, and the object shown as `error_details` (always with a `message`). */
export interface BootstrapFailure {
  readonly code: BootstrapErrorCode;
  readonly details: { readonly message: string } & { readonly [key: string]: unknown };
}

/** One step of a bootstrap attempt, for display. `end` is null while it runs or if it never finished. */
export interface BootstrapStepRecord {
  /** Step name, e.g. `preflight`, `contact`, `authenticate`, `admit` or `catch_up`. */
  readonly name: string;
  readonly state: "running" | "done" | "failed";
  readonly start: EpochMs;
  readonly end: EpochMs | null;
}

/** The bootstrap attempt by which this host became a cluster member. */
interface Completed {
  readonly action: BootstrapAction;
  readonly attempt: number;
  readonly startedAt: EpochMs;
  readonly endedAt: EpochMs;
  readonly steps?: readonly BootstrapStepRecord[];
  /** Warning that the cluster's identity was not verified; see `unverifiedClusterWarning`. */
  readonly doubt?: string;
}

/** A member's failed recovery attempt, which left its membership unchanged. */
export interface FailedRecovery {
  readonly failure: BootstrapFailure;
  readonly attempt: number;
  readonly startedAt: EpochMs;
  readonly endedAt: EpochMs;
  readonly steps?: readonly BootstrapStepRecord[];
}

interface InProgressState {
  readonly action: BootstrapAction;
  readonly attempt: number;
  readonly startedAt: EpochMs;
  /**
   * The previous membership and incarnation, set when a member recovers its own cluster. Its stored data is retained,
   * whatever the outcome, until a new incarnation replaces it.
   */
  readonly member?: Completed & { readonly incarnation: number };
}

/**
 * This host's bootstrap state. `initiated` is accepted but not started; `running` appears in the API as
 * `creating_cluster`, `joining_cluster` or `recovering_cluster`. A POST is accepted only in `idle` and `error`, except
 * that a member of a leaderless cluster may start a recovery.
 */
export type BootstrapState =
  /**
   * `reason`: why the host left its former cluster. `retired`: its former peer id, which can never be reused, so the
   * agent generates a new one before joining. `clusterGoesOn`: that cluster still exists, so the host must no longer
   * read its secrets.
   */
  | {
      readonly name: "idle";
      readonly reason?: string;
      readonly retired?: MemberId;
      readonly clusterGoesOn?: true;
    }
  | ({ readonly name: "initiated" } & InProgressState)
  | ({ readonly name: "running" } & InProgressState)
  | ({ readonly name: "error"; readonly failure: BootstrapFailure } & Completed)
  /** `recovery` is set if the last attempt was a failed recovery; the host is still a member. */
  | ({ readonly name: "completed"; readonly recovery?: FailedRecovery } & Completed);

/** Bootstrap state machine inputs. `at` is for display; durations are passed separately as wall clocks jump. */
export type BootstrapEvent =
  /**
   * A POST requests a bootstrap attempt. `lost` is this member's cluster incarnation if it has no leader; only then may
   * a member recover it.
   */
  | {
      readonly type: "requested";
      readonly action: BootstrapAction;
      readonly at: EpochMs;
      readonly lost?: number | null;
    }
  /** The bootstrap attempt has started, and leftovers of earlier attempts have been removed from disk. */
  | { readonly type: "begun"; readonly attempt: number }
  /** The bootstrap attempt has either succeeded (`failure` is null) or failed and rolled back its changes. */
  | {
      readonly type: "ended";
      readonly attempt: number;
      readonly failure: BootstrapFailure | null;
      readonly at: EpochMs;
      readonly steps?: readonly BootstrapStepRecord[];
      /** Warning that the join succeeded without verifying the cluster's identity. */
      readonly doubt?: string | null;
    }
  | {
      readonly type: "ticked";
      readonly attempt: number;
      readonly elapsedMs: number;
      readonly limitMs: number;
    }
  /** First event after each agent start. `incarnation` is null if no cluster identity is stored. */
  | { readonly type: "restarted"; readonly incarnation: number | null; readonly at: EpochMs }
  /** This host was permanently removed, or its cluster was dissolved or discarded after a split brain. */
  | {
      readonly type: "removed";
      readonly reason: string;
      readonly peer: MemberId;
      readonly clusterGoesOn?: boolean;
    };

/** What the bootstrap driver does once the new bootstrap state is on disk. */
export type BootstrapEffect =
  | { readonly type: "run"; readonly action: BootstrapAction; readonly attempt: number }
  /** Stop the bootstrap attempt and roll it back; it then ends with this failure. */
  | { readonly type: "abort"; readonly attempt: number; readonly failure: BootstrapFailure }
  /** Delete the log, snapshots and cluster identity from disk. */
  | { readonly type: "forget" };

export type BootstrapStep =
  | { readonly state: BootstrapState; readonly effects: readonly BootstrapEffect[] }
  | { readonly refused: "already_in_cluster" | "bootstrap_in_progress" };

/**
 * Applies one event to a host's bootstrap state (Redis Enterprise, "Bootstrap requests").
 *
 * Invariants:
 * - `initiated` is persisted before the response, so polling clients never see an older error.
 * - Events from an abandoned attempt are ignored, as their attempt number no longer matches.
 * - An unfinished create or join is rolled back, even after a restart: it was never reported complete, and a host votes
 *   only after `completed` is persisted.
 * - A persisted recovery is never rolled back, and an unpersisted one never deletes a member's data.
 * - `completed` is never reported without a cluster identity on disk.
 */
export function stepBootstrap(state: BootstrapState, event: BootstrapEvent): BootstrapStep {
  switch (event.type) {
    case "requested":
      return requested(state, event);
    case "begun": {
      if (state.name !== "initiated" || state.attempt !== event.attempt) return unchanged(state);
      return { state: { ...state, name: "running" }, effects: [] };
    }
    case "ended": {
      if (!isAttemptInProgress(state) || state.attempt !== event.attempt) return unchanged(state);
      return { state: ended(state, event), effects: [] };
    }
    case "ticked": {
      if (!isAttemptInProgress(state) || state.attempt !== event.attempt) return unchanged(state);
      if (event.elapsedMs < event.limitMs) return unchanged(state);
      return {
        state,
        effects: [{ type: "abort", attempt: state.attempt, failure: timeoutFailure(state, event.limitMs) }],
      };
    }
    case "restarted":
      return restarted(state, event.incarnation, event.at);
    case "removed": {
      if (state.name !== "completed") return unchanged(state);
      return {
        state: {
          name: "idle",
          reason: event.reason,
          retired: event.peer,
          ...(event.clusterGoesOn === true ? { clusterGoesOn: true } : {}),
        },
        effects: [{ type: "forget" }],
      };
    }
  }
}

type InProgress = Extract<BootstrapState, { name: "initiated" | "running" }>;

export function isAttemptInProgress(state: BootstrapState): state is InProgress {
  return state.name === "initiated" || state.name === "running";
}

/** Returns whether this host is a cluster member, including while it recovers its own cluster. */
export function isMember(state: BootstrapState): boolean {
  return state.name === "completed" || (isAttemptInProgress(state) && state.member !== undefined);
}

function unchanged(state: BootstrapState): BootstrapStep {
  return { state, effects: [] };
}

type EventOf<T extends BootstrapEvent["type"]> = Extract<BootstrapEvent, { type: T }>;

function requested(state: BootstrapState, { action, at, lost = null }: EventOf<"requested">): BootstrapStep {
  if (isAttemptInProgress(state)) return { refused: "bootstrap_in_progress" };
  const attempt = state.name === "idle" ? 1 : Math.max(state.attempt, lastTried(state)) + 1;
  const begins = { name: "initiated", action, attempt, startedAt: at } as const;
  const effects = [{ type: "run", action, attempt }] as const;
  if (state.name !== "completed") return { state: begins, effects };
  if (action !== "recover_cluster" || lost === null) return { refused: "already_in_cluster" };
  const { name: _name, recovery: _recovery, ...fields } = state;
  return { state: { ...begins, member: { ...fields, incarnation: lost } }, effects };
}

function lastTried(state: BootstrapState): number {
  return state.name === "completed" ? (state.recovery?.attempt ?? 0) : 0;
}

function restarted(state: BootstrapState, incarnation: number | null, at: EpochMs): BootstrapStep {
  switch (state.name) {
    case "idle":
    case "error":
      return { state, effects: incarnation === null ? [] : [{ type: "forget" }] };
    case "initiated":
    case "running":
      return interrupted(state, incarnation, at);
    case "completed": {
      if (incarnation !== null) return unchanged(state);
      const message =
        "this host was in a cluster, but the membership record is missing from its disk; join the cluster again";
      const { recovery: _recovery, ...fields } = state;
      return {
        state: {
          ...fields,
          attempt: Math.max(state.attempt, lastTried(state)),
          name: "error",
          failure: { code: "internal_error", details: { message } },
          endedAt: at,
        },
        effects: [],
      };
    }
  }
}

/** Resolves a bootstrap attempt that was interrupted by an agent restart. */
function interrupted(state: InProgress, incarnation: number | null, at: EpochMs): BootstrapStep {
  const { action, member } = state;
  const undone =
    member === undefined ? "the changes were rolled back" : "this host's membership is unchanged";
  const message = `the agent was restarted during ${action}, and ${undone}; try again`;
  const failure: BootstrapFailure = { code: "internal_error", details: { message } };
  if (hasRecovered(state, incarnation)) {
    return { state: ended(state, { failure: null, at }), effects: [] };
  }
  if (member !== undefined && incarnation !== null) {
    return { state: ended(state, { failure, at }), effects: [] };
  }
  const { member: _member, ...nonMember } = state;
  // A recovery never deletes a member's cluster identity. If that is missing anyway, keep the remaining data, which may
  // be the last copy.
  return {
    state: ended(nonMember, { failure, at }),
    effects: member === undefined ? [{ type: "forget" }] : [],
  };
}

/**
 * Returns whether a recovery has been persisted. It is then irreversible, since other hosts may already have discarded
 * their data for it. The write is atomic, and while `running` the only older identity on disk can be a member's own
 * incarnation.
 */
export function hasRecovered(state: BootstrapState, incarnation: number | null): boolean {
  if (state.name !== "running" || state.action !== "recover_cluster" || incarnation === null) return false;
  return state.member === undefined || incarnation > state.member.incarnation;
}

function ended(
  state: InProgress,
  { failure, at, steps: reportedSteps, doubt = null }: Omit<EventOf<"ended">, "type" | "attempt">,
): BootstrapState {
  const { action, attempt, startedAt, member } = state;
  const steps = reportedSteps === undefined ? {} : { steps: reportedSteps };
  const fields = { action, attempt, startedAt, endedAt: at, ...steps };
  if (failure === null) return { name: "completed", ...fields, ...(doubt === null ? {} : { doubt }) };
  if (member === undefined) return { name: "error", failure, ...fields };
  const { incarnation: _incarnation, ...before } = member;
  return { name: "completed", ...before, recovery: { failure, attempt, startedAt, endedAt: at, ...steps } };
}

function timeoutFailure(state: InProgress, limitMs: number): BootstrapFailure {
  const message = `${state.action} did not finish within ${Math.round(limitMs / 1000)} s and was stopped`;
  return { code: state.action === "join_cluster" ? "connect_error" : "internal_error", details: { message } };
}
