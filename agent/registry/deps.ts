import type { SessionNumber } from "#agent/registry/state/session-number.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Duty } from "#agent/ports/duties.ts";
import type { Log } from "#agent/ports/log.ts";
import type { HostView, Membership } from "#agent/ports/membership.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Stores } from "#agent/ports/store.ts";
import type { Transport } from "#agent/ports/transport.ts";
import type { MalformedMessages } from "#agent/registry/protocol/malformed-messages.ts";
import type { Packing } from "#agent/registry/snapshots/transfer.ts";
import type { ChangeListeners } from "#agent/registry/state/change-listeners.ts";
import type { Consensus, CoreOptions, CoreStart } from "#shared/consensus/ready.ts";
import type { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

interface Shared {
  readonly transport: Transport;
  readonly stores: Stores;
  readonly clock: Clock;
  readonly log: Log;
  /** A number in [0, 1). */
  readonly random: () => number;
  readonly createCore: (options: CoreOptions, start: CoreStart) => Consensus;
  readonly membership: Pick<Membership, "isAlive"> & {
    view(peer: MemberId): Pick<HostView, "clockOffsetMs">;
  };
  /** How snapshots are compressed; zstd when left out. */
  readonly packing?: Packing;
  /** Left out: nobody wants to know how long commands take. */
  readonly timings?: Pick<Timings, "committed">;
}

/** What the replica is built on; the composition root gives it. */
export interface ReplicaDeps extends Shared {
  /** How many times this agent has started: numbers its sessions in the registry. */
  readonly session: number;
  /** The leader's duties, which act through this registry; none when left out. */
  readonly duties?: (registry: Registry) => readonly Duty[];
}

/** What a participation is built on: its replica adds what outlives it. */
export interface ParticipantDeps extends Shared {
  /** Numbers this agent's commands, together with `nextSeq`. */
  readonly session: SessionNumber;
  readonly duties: readonly Duty[];
  readonly listeners: ChangeListeners;
  readonly malformed: MalformedMessages;
  /** Numbers this agent's commands. Never starts over while the agent runs, because its session does not either. */
  readonly nextSeq: () => number;
  /** Why this agent, leading, refuses new commands; null when it takes them. */
  readonly refusal: () => AppError | null;
  /** What callers are told when the disk had no room for a write. */
  readonly diskFull: () => AppError;
}
