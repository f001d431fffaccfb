import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport } from "#shared/model/engines.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";

/** A database that replicates in a set. */
export interface Seat {
  readonly node: string;
  readonly engine: EngineKind;
  readonly zone: number;
  /** The host that declares it; null: none does now. */
  readonly peer: MemberId | null;
  /** Whether that host is neither drained nor offline. */
  readonly inService: boolean;
  /** Among equals the lowest one gets the writes; 0: never, unless an operator names it. See priorityOf. */
  readonly priority: number;
}

/** A replica set of the applied configuration, as the leader sees it. */
export interface SetView {
  readonly replicaset: string;
  /** Of the applied configuration. */
  readonly version: number;
  /** The master that it names. */
  readonly wish: string;
  readonly seats: readonly Seat[];
  readonly master: Master | null;
  /** Milliseconds since it has been certain that nobody takes writes; negative: that is still to come. Of no meaning while there is a master. */
  readonly freeMs: number;
  /** Milliseconds since the master was last known to take writes, or named. Of no meaning while there is none. */
  readonly idleMs: number;
  /** Milliseconds since the record of the master is as it is. */
  readonly lastsMs: number;
  /** Whether the lease of the master has run out for certain because its host has not asked for another one. */
  readonly isLapsed: boolean;
  /** Whether a host is well, as far as anybody can tell. */
  readonly isUp: (peer: MemberId) => boolean;
  /** Whether a host has failed for certain. Some hosts are neither up nor down. */
  readonly isDown: (peer: MemberId) => boolean;
  /** How many databases have a write before it is answered: see quorumOf. */
  readonly quorum: number | null;
  /** Whether a replica takes the place of a failed master although nobody asks for it. */
  readonly failover: boolean;
  /** Null while its host has not answered, or the database has not. Where there is no master, it was asked after the last one had ended. */
  readonly reportOf: (node: string) => EngineReport | null;
  /** Whether a report is missing only because no recent query to its host has ended yet. */
  readonly isPending: (node: string) => boolean;
}

export type MasterCommand = CommandOf<"master.release"> | CommandOf<"master.grant">;

/** What is to be done for a set now: a command, or asking databases how they are. Null: nothing. */
export type MasterStep =
  | MasterCommand
  | { readonly type: "ask"; readonly nodes: readonly string[] }
  /** Two have different data before anybody was the master: somebody has to decide which one is to go. */
  | { readonly type: "rivals"; readonly nodes: readonly [string, string] }
  | null;

export function seatOf({ seats }: SetView, node: string): Seat | undefined {
  return seats.find((seat) => seat.node === node);
}

export function isUp(view: SetView, seat: Seat | undefined): boolean {
  return seat !== undefined && seat.peer !== null && view.isUp(seat.peer);
}

/** Whether writes may come to it: its host is up, and in service as long as any is. Without failover, only an operator decides that. */
export function mayBegin(view: SetView, seat: Seat | undefined): boolean {
  if (seat === undefined || !isUp(view, seat)) return false;
  return seat.inService || !view.failover || !view.seats.some((one) => one.inService && isUp(view, one));
}

/**
 * Whether a database may take the place of the master when that is lost: it had all data until a moment before, as far as anybody knows. Others
 * have older data, or are not meant to lead; they may only when an operator has named them since.
 */
export function isHeir(view: SetView, master: Master, { node, priority }: Seat): boolean {
  if (node === (master.node ?? master.former)) return true;
  // The former master may go on with the consent of all that it knows of, and this one would not be asked.
  const wasThere = master.released || (master.among?.includes(node) ?? true);
  if (isNamed(view, master, node)) return wasThere;
  // Where a write was answered by several, it is not the master's agent that knows who has all.
  const mayHaveAll = view.quorum === null ? (master.synced?.includes(node) ?? true) : wasThere;
  return priority > 0 && mayHaveAll;
}

/** Whether an operator has asked for it since the last master was lost. */
export function isNamed({ wish, version }: SetView, master: Master, node: string): boolean {
  return master.node === null && node === wish && version > (master.endedIn ?? master.version);
}

/** What a replica of Redis got all at once, as it began to replicate, does not count as progress. */
export function holdsData({ position, history = [] }: EngineReport, engine: EngineKind): boolean {
  return history.length > 0 || ENGINES[engine].measure.progress(position) > 0;
}

export function compareRanks(a: readonly number[], b: readonly number[]): number {
  const at = a.findIndex((value, i) => value !== b[i]);
  return at === -1 ? 0 : (a[at] ?? 0) - (b[at] ?? 0);
}
