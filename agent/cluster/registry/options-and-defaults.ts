import {
  LOG_TAIL_ENTRIES,
  REGISTRY_FULL_BYTES,
  SNAPSHOT_ENTRIES,
  SNAPSHOT_LOG_BYTES,
} from "#shared/lib/limits.ts";

export interface RegistryNodeOptions {
  readonly tickMs: number;
  /**
   * Minimum election timeout in ticks. The margin over the heartbeat interval must cover event loop stalls (0.2 to 0.6
   * s under load), or they would depose the leader.
   */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** How long a submitted command may take when its caller sets no limit. */
  readonly submitMs: number;
  /** Long-poll time of a log pull. Bounds the staleness of an agent that pulls. */
  readonly pullWaitMs: number;
  /** How long a voter may be unresponsive before it is replaced. */
  readonly deadVoterMs: number;
  /** A snapshot is due after this many entries or bytes of entries, once those bytes make up a quarter of the last snapshot. */
  readonly snapshotEntries: number;
  readonly snapshotLogBytes: number;
  /** Entries that are kept although a snapshot covers them, for members that are a little behind. */
  readonly logTailEntries: number;
  /** Registry size above which potentially large commands are refused. */
  readonly fullBytes: number;
}

export const REGISTRY_NODE_DEFAULTS: RegistryNodeOptions = {
  tickMs: 100,
  electionTicks: 18,
  heartbeatTicks: 10,
  submitMs: 10_000,
  pullWaitMs: 2000,
  deadVoterMs: 10_000,
  snapshotEntries: SNAPSHOT_ENTRIES,
  snapshotLogBytes: SNAPSHOT_LOG_BYTES,
  logTailEntries: LOG_TAIL_ENTRIES,
  fullBytes: REGISTRY_FULL_BYTES,
};
