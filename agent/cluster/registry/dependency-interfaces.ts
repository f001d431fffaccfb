import type { SessionNumber } from "#agent/cluster/registry/state/command-session-number.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { HostView, Membership } from "#agent/ports/membership.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Stores } from "#agent/ports/cluster-stores.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { MalformedMessages } from "#agent/cluster/registry/protocol/malformed-message-log.ts";
import type { SnapshotCompression } from "#agent/cluster/registry/snapshots/transfer.ts";
import type { ChangeListeners } from "#agent/cluster/registry/state/change-listeners.ts";
import type { Consensus, CoreOptions, CoreStart } from "#shared/cluster/consensus/raft-interface.ts";
import type { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

interface CommonDeps {
  readonly transport: Transport;
  readonly stores: Stores;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns a random number in [0, 1). */
  readonly random: () => number;
  readonly createCore: (options: CoreOptions, start: CoreStart) => Consensus;
  readonly membership: Pick<Membership, "isAlive"> & {
    view(peer: MemberId): Pick<HostView, "clockOffsetMs">;
  };
  /** How snapshots are compressed; zstd when left out. */
  readonly compression?: SnapshotCompression;
  readonly timings?: Pick<Timings, "recordCommit">;
}

export interface RegistryNodeDeps extends CommonDeps {
  /** The agent's start count, used as its session number in the registry. */
  readonly session: number;
  /** Creates the controllers that run on the leader. Defaults to none. */
  readonly controllers?: (registry: Registry) => readonly Controller[];
}

/** Dependencies of a `Participant`, including state that the registry node retains across consensus restarts. */
export interface ParticipantDeps extends CommonDeps {
  /** Session number that, with `nextSeq`, uniquely identifies this agent's commands. */
  readonly session: SessionNumber;
  readonly controllers: readonly Controller[];
  readonly listeners: ChangeListeners;
  readonly malformed: MalformedMessages;
  /** Returns the next command sequence number. Like the session, it never resets while the agent runs. */
  readonly nextSeq: () => number;
  /** Returns why this agent, as leader, refuses new commands, or null if it accepts them. */
  readonly refusal: () => AppError | null;
  readonly diskFull: () => AppError;
}
