import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";

/** A replicating replica of a replica set. */
export interface SetReplica {
  readonly node: string;
  readonly engine: EngineKind;
  readonly zone: number;
  /** The host that declares the node, or null if none currently does. */
  readonly peer: MemberId | null;
  /** Whether the node's host is neither drained nor offline. */
  readonly inService: boolean;
  /** Promotion tie-breaker: the lowest wins, and 0 means only if an operator names it. See `priorityOf`. */
  readonly priority: number;
}

/** A replica set of the applied configuration, as the leader sees it. */
export interface SetView {
  readonly replicaset: string;
  /** Version of the applied configuration. */
  readonly version: number;
  readonly configuredPrimary: string;
  readonly replicas: readonly SetReplica[];
  readonly master: Primary | null;
  /** Time since it became certain that no node accepts writes; negative until then. Only valid without a primary. */
  readonly vacantMs: number;
  /** Time since the primary was named or last known to accept writes. Only valid with a primary. */
  readonly idleMs: number;
  /** Time since the primary record last changed. */
  readonly recordAgeMs: number;
  /** Whether the primary's lease has definitely expired because its host did not renew it. */
  readonly isLeaseExpired: boolean;
  readonly isUp: (peer: MemberId) => boolean;
  /** Whether a host has failed for certain. Some hosts are neither up nor down. */
  readonly isDown: (peer: MemberId) => boolean;
  /** Number of nodes that must have a write before it is acknowledged. See `quorumOf`. */
  readonly quorum: number | null;
  /** Whether automatic failover is enabled. */
  readonly failover: boolean;
  /**
   * Returns a node's report, or null if it or its host has not responded. Without a primary, only reports requested
   * after the last one stopped count.
   */
  readonly reportOf: (node: string) => EngineReport | null;
  /** Whether a node has reported data from before the last restore, which `reportOf` ignores. */
  readonly predatesRestore: (node: string) => boolean;
  /** Whether a node's status report is missing only because no recent query to its host has ended yet. */
  readonly isPending: (node: string) => boolean;
}

export type PrimaryCommand = (CommandOf<"master.release"> | CommandOf<"master.grant">) & {
  readonly reason: string;
};

/** The next action for a replica set: a command, a status query, or null for none. */
export type PrimaryStep =
  | PrimaryCommand
  /** `isUrgent`: the reports are expected to change within moments. */
  | { readonly type: "ask"; readonly nodes: readonly string[]; readonly isUrgent?: true }
  /** Two nodes have unrelated data before the first election. An operator must decide which to discard. */
  | { readonly type: "rivals"; readonly nodes: readonly [string, string] }
  | null;

export function setReplicaOf({ replicas }: SetView, node: string): SetReplica | undefined {
  return replicas.find((replica) => replica.node === node);
}

export function isUp(view: SetView, replica: SetReplica | undefined): boolean {
  return replica !== undefined && replica.peer !== null && view.isUp(replica.peer);
}

/**
 * Returns whether the replica's host is up and in service. Being out of service is tolerated if no live host is in
 * service or automatic failover is off.
 */
export function canBecomePrimary(view: SetView, replica: SetReplica | undefined): boolean {
  if (replica === undefined || !isUp(view, replica)) return false;
  return (
    replica.inService || !view.failover || !view.replicas.some((one) => one.inService && isUp(view, one))
  );
}

/**
 * Returns whether a node may replace a lost primary: it is believed to have been in sync just before. A stale or
 * priority 0 node qualifies only if an operator has named it since.
 */
export function isFailoverCandidate(
  view: SetView,
  primary: Primary,
  { node, priority }: SetReplica,
): boolean {
  if (node === (primary.node ?? primary.former)) return true;
  const wasKnown = wasKnownToPrimary(primary, node);
  if (isNamedByOperator(view, primary, node)) return wasKnown;
  // With quorum writes, the primary's in-sync list does not determine which nodes have all data.
  const mayHaveAll = view.quorum === null ? (primary.synced?.includes(node) ?? true) : wasKnown;
  return priority > 0 && mayHaveAll;
}

/** The former primary may still run on a failsafe lease, so replicas unknown to it cannot be promoted. */
export function wasKnownToPrimary({ released, former, among }: Primary, node: string): boolean {
  return released || node === former || (among?.includes(node) ?? true);
}

/** Returns whether an operator has named this node as primary since the last one was lost. */
export function isNamedByOperator(
  { configuredPrimary, version }: SetView,
  primary: Primary,
  node: string,
): boolean {
  return (
    primary.node === null && node === configuredPrimary && version > (primary.endedIn ?? primary.version)
  );
}

/** Whether a node has data. Checks its history too: a Redis replica's first full sync advances no position. */
export function holdsData({ position, history = [] }: EngineReport, engine: EngineKind): boolean {
  return history.length > 0 || ENGINES[engine].comparator.progress(position) > 0;
}

export function compareRanks(a: readonly number[], b: readonly number[]): number {
  const at = a.findIndex((value, i) => value !== b[i]);
  return at === -1 ? 0 : (a[at] ?? 0) - (b[at] ?? 0);
}
