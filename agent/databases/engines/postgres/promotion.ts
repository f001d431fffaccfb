import {
  EngineUnreachable,
  NotCaughtUp,
  rethrowIfUnreachable,
  type DesiredEngineState,
  type Engine,
  type Lease,
  type Position,
} from "#agent/databases/engines/engine-interface.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import {
  ENGINE_LEASE_RESPONSE_MS_MAX,
  ENGINE_RESPONSE_MS_MAX,
  ENGINE_RESTART_GRACE_MS,
} from "#shared/lib/limits.ts";
import { TIMELINE_COMPARATOR } from "#shared/model/replication-positions.ts";
import type { Configuration } from "./configuration.ts";
import { POLL_MS, type Replica } from "./replica.ts";
import { positionOf } from "./status-report.ts";

/** How long one call waits for a promotion. The lease is renewed between calls. */
const OPEN_MS_MAX = 500;

export type PromotionOptions = Parameters<Engine["promote"]>[0];

interface Deps {
  readonly replica: Replica;
  readonly configuration: Configuration;
}

/** Makes a standby the primary, keeps its lease, and ends its role. */
export class Promotion {
  /** Set from a promotion until the application's login and database exist. */
  isUnderWay = false;
  readonly #replica: Replica;
  readonly #configuration: Configuration;
  #opening: Promise<void> | null = null;

  constructor({ replica, configuration }: Deps) {
    this.#replica = replica;
    this.#configuration = configuration;
  }

  async promote(options: PromotionOptions): Promise<void> {
    const { lease, timeoutMs } = options;
    const state = await this.#replica.state();
    const isRepeated = state.primary?.term === (lease?.term ?? null) && !state.isRestarting;
    if (isRepeated && lease !== undefined) await this.#replica.guard({ type: "renew", lease });
    if (!isRepeated) {
      if (state.primary !== null) await this.fence();
      await this.#begin(options);
    }
    await this.#awaitOpen(Math.max(timeoutMs, OPEN_MS_MAX));
  }

  /** Asks an open server nothing, so that a busy one keeps its lease. */
  async renew(lease: Lease): Promise<boolean> {
    const { state } = await this.#replica.guard({ type: "renew", lease }, ENGINE_LEASE_RESPONSE_MS_MAX);
    if (state.primary?.term !== lease.term || state.primary.isEnding) return false;
    if (!this.#replica.isOpen) await this.#awaitOpen(OPEN_MS_MAX);
    return true;
  }

  /** Fences a server whose term as primary is over. Asks only the guard, as a lapsed server accepts no session. */
  async endFormerRole({ replicaSet: set }: DesiredEngineState): Promise<void> {
    const { primary } = await this.#replica.state();
    if (primary === null || set === null) return;
    const isOutdated = primary.hasLapsed && set.timeline !== undefined && primary.term !== set.epoch?.term;
    if (isOutdated || set.isOff === true || set.master.uuid !== this.#replica.uuid) await this.fence();
  }

  /** Returns the final position. Only a clean shutdown has sent all WAL to the replicas. */
  async fence(): Promise<Position | null> {
    this.#replica.isOpen = false;
    const { state: before } = await this.#replica.guard({ type: "demote" });
    if (before.primary === null && !before.isRestarting) return null;
    const stopped = await this.#replica.poll(ENGINE_RESTART_GRACE_MS + ENGINE_RESPONSE_MS_MAX, async () => {
      const { state } = await this.#replica.guard({ type: "demote" });
      return state.primary === null || state.primary.hasLapsed ? state : null;
    });
    if (stopped === null) throw new EngineUnreachable("PostgreSQL did not shut down in time");
    if (stopped.primary !== null || !stopped.stoppedCleanly || before.primary === null) return null;
    return this.#replica.poll(ENGINE_RESPONSE_MS_MAX, async () => positionOf(await this.#replica.look()));
  }

  async #begin({ after, timeoutMs, lease, timeline }: PromotionOptions): Promise<void> {
    const set = this.#configuration.applied?.desired.replicaSet;
    // The write quorum must be the current one from the first commit on.
    if (timeline !== undefined && set?.epoch?.term !== lease?.term)
      throw new NotCaughtUp("the replica is not configured yet");
    // A query would hold up the replay, and a session of the read port would become writable.
    await this.#replica.control.endSessions().catch(() => {});
    const ready = await this.#replica.poll(timeoutMs, async () => {
      const snapshot = await this.#replica.look();
      const position = positionOf(snapshot);
      const isComplete = snapshot.server?.isReplayed === true && position !== null;
      return isComplete && TIMELINE_COMPARATOR.reaches(position, after ?? position) ? snapshot : null;
    });
    if (ready === null) throw new NotCaughtUp("the replica has not replayed all writes yet");
    // A promotion in this term was interrupted. The next election assigns a new timeline.
    if ((ready.guard.wal?.history.timeline ?? 0) >= (timeline ?? Infinity) && set?.peers.length !== 0)
      throw new Error("the replica has restarted during its promotion");
    await this.#configuration.awaitQuorumSetting();
    [this.#replica.isOpen, this.isUnderWay] = [false, true];
    if (lease !== undefined) void this.#replica.control.storeLease(lease).catch(() => {});
    const { state } = await this.#replica.guard({
      type: "promote",
      lease: lease ?? null,
      timeline: timeline ?? null,
    });
    if (state.primary === null) throw new EngineUnreachable("PostgreSQL is restarting");
  }

  /** Waits until a promoted server accepts the application's writes. Rejects with `EngineUnreachable` if that takes longer. */
  async #awaitOpen(timeoutMs: number): Promise<void> {
    const isOpen = await this.#replica.poll(
      timeoutMs,
      async () => {
        this.#opening ??= this.#open()
          .catch(() => this.#replica.clock.sleep(POLL_MS))
          .finally(() => (this.#opening = null));
        await Promise.race([this.#opening, this.#replica.clock.sleep(POLL_MS)]);
        return this.#replica.isOpen || null;
      },
      0,
    );
    if (isOpen === null) throw new EngineUnreachable("PostgreSQL has not completed its promotion yet");
  }

  async #open(): Promise<void> {
    const { guard, server } = await this.#replica.look();
    if (server?.isInRecovery !== false || guard.primary?.isEnding !== false)
      return this.#replica.clock.sleep(POLL_MS);
    const desired = this.#configuration.applied?.desired;
    // A database that has its data and logins is better than none.
    if (desired !== undefined)
      await this.#replica.control.applyCatalog(desired).catch((error: unknown) => {
        rethrowIfUnreachable(error);
        this.#configuration.warning = errorMessage(error);
      });
    [this.#replica.isOpen, this.isUnderWay] = [true, false];
    // `pg_rewind` before version 16 can rewind only a timeline that has a checkpoint.
    void this.#replica.control.checkpoint().catch(() => {});
  }
}
