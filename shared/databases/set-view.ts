import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport } from "#shared/model/engines.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";

/** A replicating member of a replica set. */
export interface Seat {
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
  /** The primary that the configuration names. */
  readonly wish: string;
  readonly seats: readonly Seat[];
  readonly master: Master | null;
  /** Time since it became certain that no node accepts writes; negative until then. Only valid without a primary. */
  readonly freeMs: number;
  /** Time since the primary was named or last known to accept writes. Only valid with a primary. */
  readonly idleMs: number;
  /** Time since the primary record last changed. */
  readonly lastsMs: number;
  /** Whether the primary's lease has definitely expired because its host did not renew it. */
  readonly isLapsed: boolean;
  /** Whether a host appears healthy. */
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
  /** Whether a report is missing only because no recent query to its host has ended yet. */
  readonly isPending: (node: string) => boolean;
}

export type MasterCommand = CommandOf<"master.release"> | CommandOf<"master.grant">;

/** The next action for a replica set: a command, a status query, or null for none. */
export type MasterStep =
  | MasterCommand
  | { readonly type: "ask"; readonly nodes: readonly string[] }
  /** Two nodes have unrelated data before the first election. An operator must decide which to discard. */
  | { readonly type: "rivals"; readonly nodes: readonly [string, string] }
  | null;

export function seatOf({ seats }: SetView, node: string): Seat | undefined {
  return seats.find((seat) => seat.node === node);
}

export function isUp(view: SetView, seat: Seat | undefined): boolean {
  return seat !== undefined && seat.peer !== null && view.isUp(seat.peer);
}

/**
 * Returns whether the member's host is up and in service. Being out of service is tolerated if no live host is in
 * service or automatic failover is off.
 */
export function mayBegin(view: SetView, seat: Seat | undefined): boolean {
  if (seat === undefined || !isUp(view, seat)) return false;
  return seat.inService || !view.failover || !view.seats.some((one) => one.inService && isUp(view, one));
}

/**
 * Returns whether a node may replace a lost primary: it is believed to have been in sync just before. A stale or
 * priority 0 node qualifies only if an operator has named it since.
 */
export function isHeir(view: SetView, master: Master, { node, priority }: Seat): boolean {
  if (node === (master.node ?? master.former)) return true;
  // The former primary may keep running on a failsafe lease, which excludes members unknown to it.
  const wasThere = master.released || (master.among?.includes(node) ?? true);
  if (isNamed(view, master, node)) return wasThere;
  // With quorum writes, the primary's in-sync list does not determine which nodes have all data.
  const mayHaveAll = view.quorum === null ? (master.synced?.includes(node) ?? true) : wasThere;
  return priority > 0 && mayHaveAll;
}

/** Returns whether an operator has named this node as primary since the last one was lost. */
export function isNamed({ wish, version }: SetView, master: Master, node: string): boolean {
  return master.node === null && node === wish && version > (master.endedIn ?? master.version);
}

/** Also checks the history, since a Redis replica's initial full sync does not advance its position. */
export function holdsData({ position, history = [] }: EngineReport, engine: EngineKind): boolean {
  return history.length > 0 || ENGINES[engine].measure.progress(position) > 0;
}

export function compareRanks(a: readonly number[], b: readonly number[]): number {
  const at = a.findIndex((value, i) => value !== b[i]);
  return at === -1 ? 0 : (a[at] ?? 0) - (b[at] ?? 0);
}
