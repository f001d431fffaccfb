import type { MemberId } from "#shared/lib/ids.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The cluster as its leader sees it at one moment. */
export interface ClusterView {
  readonly state: Readonly<RegistryState>;
  /** Members that respond to this leader, including itself and suspects. */
  readonly alive: ReadonlySet<MemberId>;
  /** Monotonic time at which this view of the cluster was taken. */
  readonly nowMs: number;
}

/** The cluster view plus the fields that only some controllers need. */
export interface ControllerView extends ClusterView {
  /** The consensus term in which this agent leads. */
  readonly term: number;
  /**
   * Returns a monotonic upper bound on the start of the member's last read barrier. Neither this leader nor an earlier
   * one has served a barrier that the member started later.
   */
  readonly lastBarrierMs: (peer: MemberId) => number;
  /** Schedules an extra run of the controllers after `inMs`. */
  readonly runAgain: (inMs: number) => void;
}

/**
 * A control loop that runs on the leader and submits commands. A deposed leader may briefly run alongside its
 * successor, so the commands must tolerate duplicates.
 */
export interface Controller {
  /** Set if the rules level cannot rise without this controller. No others run below the previous release's level. */
  readonly isNeededToRaise?: true;
  /** The leader runs a controller a few times a second. It must return at once, with slow work in the background. */
  run(view: ControllerView): void;
  /** Discards the controller's observations when this agent loses leadership. Each leader starts from its own. */
  reset(): void;
}
