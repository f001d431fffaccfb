import type { Clock } from "#agent/ports/clock.ts";
import type { HostView } from "#agent/ports/membership.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { entryTimestamp, medianVoterTime } from "#shared/registry/entry-timestamps.ts";

const OFFSET_CACHE_MS = 1000;

interface Deps {
  readonly clock: Clock;
  readonly loop: Pick<ConsensusLoop, "status">;
  readonly machine: Pick<StateMachine, "state">;
  readonly membership: { view(peer: MemberId): Pick<HostView, "clockOffsetMs"> };
}

/** Timestamps log entries on the leader, using the local clock unless it is far from the other voters' clocks. */
export class LogClock {
  readonly #deps: Deps;
  readonly #self: MemberId;
  /** Offset of the voters' time from the local monotonic clock, which never jumps, and when it was measured. */
  #cachedOffset: { readonly aheadMs: number; readonly atMs: number } | null = null;

  constructor(deps: Deps, options: { readonly self: MemberId }) {
    this.#deps = deps;
    this.#self = options.self;
  }

  now(): number {
    const { clock } = this.#deps;
    const nowMs = clock.monotonicMs();
    if (this.#cachedOffset === null || nowMs - this.#cachedOffset.atMs >= OFFSET_CACHE_MS) {
      this.#cachedOffset = { aheadMs: this.#votersTime() - nowMs, atMs: nowMs };
    }
    return entryTimestamp(clock.now(), nowMs + this.#cachedOffset.aheadMs);
  }

  #votersTime(): number {
    const { clock, loop, machine, membership } = this.#deps;
    const offsets = loop.status.config.voters
      .filter((peer) => peer !== this.#self)
      .map((peer) => membership.view(peer).clockOffsetMs)
      .filter((offsetMs) => offsetMs !== null);
    return medianVoterTime(clock.now(), offsets, machine.state.at);
  }
}
