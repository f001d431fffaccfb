import type {
  BootstrapAction,
  BootstrapFailure,
  BootstrapState,
  BootstrapStepRecord,
} from "#shared/cluster/bootstrap/state-machine.ts";
import type { RecoveryPlan } from "#shared/cluster/bootstrap/recovery-planning.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { SubmitOptions } from "./registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RecentChanges } from "#shared/registry/queries/recent-changes.ts";

/** Result of a bootstrap dry run. For `recover_cluster`, `recovery` describes what it would do. */
export type Validation =
  | { readonly ok: true; readonly recovery?: RecoveryPlan }
  | { readonly ok: false; readonly failure: BootstrapFailure };

/** The API's view of this host's bootstrap: creating, joining or recovering a cluster. */
export interface Bootstrap {
  readonly state: BootstrapState;
  /** This host's uid in the cluster; null before it has one. */
  readonly uid: number | null;
  /** Steps of the current or most recent bootstrap attempt, in start order. */
  readonly steps: readonly BootstrapStepRecord[];
  /**
   * Starts a bootstrap attempt in the background and resolves once `initiated` is on disk. Throws
   * `bootstrap_in_progress`, `already_in_cluster`, or `config_error` if the request is inconsistent with itself or the
   * host.
   */
  start(action: BootstrapAction, request: BootstrapRequest): Promise<void>;
  /**
   * Runs all checks of a bootstrap action, including those on other agents, without changing anything. Throws where
   * `start` would; other failures are returned.
   */
  validate(action: BootstrapAction, request: BootstrapRequest, signal: AbortSignal): Promise<Validation>;
  /** Subscribes to changes of the bootstrap state or steps. */
  onChange(listener: (state: BootstrapState) => void): Disposable;
}

export interface YieldResult {
  /** Number of the cluster incarnation that survives when this one yields to it. */
  readonly to: number;
  /** Hosts that left, with their backup paths and the changes the surviving incarnation lacks (null if unknown). */
  readonly hosts: readonly {
    readonly host: string;
    readonly backup: string;
    readonly onlyHere: RecentChanges | null;
  }[];
  /** Names of hosts that could not be notified to leave the yielding cluster incarnation. */
  readonly notReached: readonly string[];
}

/** Operations that remove hosts from a cluster. */
export interface Departure {
  /**
   * Removes this host from its cluster after handing over leadership and its vote. Registered nodes remain. Resolves
   * when bootstrap is `idle`.
   *
   * Rejects like `Registry.submit`, or with `change_refused` if the remaining voters are unresponsive or this is the
   * last member (`force` then dissolves the cluster and keeps a backup). After a rejection the host is still a member,
   * but may have no vote for 30 s.
   */
  leave(options: SubmitOptions & { readonly force?: boolean }): Promise<void>;
  /**
   * Permanently removes a member, revoking its vote first. A live member requires `force`. Removing this host means
   * leaving. Rejects like `leave`.
   */
  remove(peer: MemberId, options: SubmitOptions & { readonly force: boolean }): Promise<void>;
  /**
   * Removes all hosts of this incarnation in favour of another live incarnation. Needs no quorum. Resolves when this
   * host is `idle`. Rejects without changes with `change_refused` if no other live incarnation is known, or
   * `path_error` if this host cannot write a backup.
   */
  yieldIncarnation(): Promise<YieldResult>;
}
