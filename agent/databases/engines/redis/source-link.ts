import { rethrowIfUnreachable, type Position } from "#agent/databases/engines/engine-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Source } from "#shared/databases/desired-state.ts";
import { POLL_MS, STABLE_MS } from "#shared/databases/ha/timing.ts";
import { DATABASES_OPTION } from "#shared/databases/engines/redis/start-options.ts";
import { planReconnection } from "#shared/databases/source/reconnection.ts";
import { FORMAT_CHECK_OPTION, type SourceFacts } from "#shared/databases/source/source-facts.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { isAtOrAfter } from "#shared/model/replication-positions.ts";
import type { RedisContext } from "./driver-context-type.ts";
import type { Options } from "./options.ts";
import {
  hasNeverConnected,
  historiesOf,
  isLoading,
  isVersionAtLeast,
  positionOf,
  primaryOf,
  releaseOf,
  type Info,
} from "./parse-info.ts";
import type { Tracked } from "./replication-position-tracker.ts";
import { probeSource } from "./source-probe.ts";
import { closeSyncGate, openSyncGate, openSyncGateWithoutLogin } from "./sync-gate.ts";

/** How long the gate stays open at most. Redis tries to connect once a second. */
const OPEN_MS = 1500;
/** An older probe says too little about the Redis that a replica would reach now. */
const PROBE_AGE_MS_MAX = 3000;

/** Options with which a source's own Sentinels neither promote a replica nor send clients to it. */
export function followerOptions(version: string): Options {
  return {
    "replica-priority": "0",
    ...(isVersionAtLeast(version, "6.2.2") && { "replica-announced": "no" }),
  };
}

/**
 * A replica's link to the external Redis that its database follows. The sync gate is closed, except for a moment after
 * a probe has shown that connecting harms neither side.
 */
export class SourceLink {
  /** Why the replica is not connecting to its source. Null while it is linked, syncs or is about to. */
  obstacle: string | null = null;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #source: Source | null = null;
  /** The latest probe. Its result, the source's facts or an error message, is used once. */
  #probe: { endedMs?: number; result?: SourceFacts | string } | null = null;
  #openUntilMs = -Infinity;
  /** When the replica was last linked or syncing. A restarted agent waits out a whole backoff. */
  #activeMs: number | null = null;
  #upSinceMs: number | null = null;
  #hasTried = false;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** Runs before the replica is pointed at the source. Returns the names of the changed options. */
  async configure({ redis }: RedisContext, source: Source | null): Promise<readonly string[]> {
    const former = this.#source;
    this.#source = source;
    if (source !== null) return this.#clock.monotonicMs() < this.#openUntilMs ? [] : closeSyncGate(redis);
    // One more ping from the source would put the replica ahead of its new primary, which costs a full sync.
    if (former !== null && primaryOf(await redis.identity()) === former.address)
      await redis.disconnectPrimary();
    return [];
  }

  /** Runs with each status report. Returns a warning for the operator, or null. */
  async reconcile(database: RedisContext, info: Info, { start, isEmptied }: Tracked): Promise<string | null> {
    const source = this.#source;
    if (source === null || primaryOf(info) !== source.address) return (this.obstacle = null);
    const nowMs = this.#clock.monotonicMs();
    const isUp = info.get("master_link_status") === "up";
    const isActive = isUp || isLoading(info) || info.get("master_sync_in_progress") === "1";
    this.#upSinceMs = isUp ? (this.#upSinceMs ?? nowMs) : null;
    if (isUp) this.#hasTried = false;
    if (isActive)
      [this.#activeMs, this.#openUntilMs, this.#probe, this.obstacle] = [nowMs, -Infinity, null, null];
    if (nowMs >= this.#openUntilMs) {
      // Redis 6 refuses to change options while it loads.
      await closeSyncGate(database.redis).catch(rethrowIfUnreachable);
      await this.#record(database, info, start?.position);
      // An emptied replica is about to restart with the data in its files.
      if (!isActive && isEmptied !== true)
        await this.#reconnect(database, source, info).catch(rethrowIfUnreachable);
    }
    if (isUp) return null;
    return `the replica is not in sync with ${source.address}${this.obstacle === null ? "" : `: ${this.obstacle}`}`;
  }

  /** Stores what must outlast a restart. While the link is up, that is only a change of history. */
  async #record({ localState }: RedisContext, info: Info, loaded: Position | undefined): Promise<void> {
    if (isLoading(info)) return;
    const { sourcePosition: known } = await localState.read();
    const isRestarted = hasNeverConnected(info);
    const position = isRestarted ? loaded : positionOf(info);
    if (position === undefined) return;
    const upMs = this.#upSinceMs === null ? null : this.#clock.monotonicMs() - this.#upSinceMs;
    const isNews = known === null || (isAtOrAfter(position, known) ? upMs === null : !isRestarted);
    // On a full disk the state stays in memory.
    await localState
      .change({
        ...(isNews && { sourcePosition: position }),
        ...((upMs ?? 0) >= STABLE_MS && { sourceSyncs: 0 }),
      })
      .catch(() => {});
  }

  async #reconnect({ redis, localState }: RedisContext, source: Source, info: Info): Promise<void> {
    const facts = this.#pollProbe(source);
    if (typeof facts === "string") this.obstacle = facts;
    if (facts === null || typeof facts === "string") return;
    const nowMs = this.#clock.monotonicMs();
    // The handshake lasts until the source starts a snapshot, for which it may first have to finish another.
    if (this.obstacle === null && (await redis.isInHandshake())) {
      this.#activeMs = nowMs;
      return;
    }
    const { sourcePosition, sourceSyncs } = await localState.read();
    const plan = planReconnection(facts, {
      release: releaseOf(info),
      cfg: await redis.options([DATABASES_OPTION, FORMAT_CHECK_OPTION]),
      position: historiesOf(info).length === 0 ? null : (sourcePosition ?? positionOf(info)),
      canResume: !this.#hasTried && sourcePosition === positionOf(info),
      fullSyncs: sourceSyncs,
      idleMs: nowMs - (this.#activeMs ??= nowMs),
    });
    this.obstacle = "obstacle" in plan ? plan.obstacle : null;
    if ("obstacle" in plan) return;
    if (plan.sync === "full") await localState.change({ sourceSyncs: sourceSyncs + 1 }).catch(() => {});
    this.#hasTried = true;
    this.#activeMs = this.#openUntilMs = this.#clock.monotonicMs() + OPEN_MS;
    if (source.login === null && isVersionAtLeast(facts.release.version, "6.0"))
      await openSyncGateWithoutLogin(redis);
    else await openSyncGate(redis, source.login);
  }

  /** Returns a new result, or null. Probes run in the background, because a status report cannot wait for them. */
  #pollProbe(source: Source): SourceFacts | string | null {
    const nowMs = this.#clock.monotonicMs();
    const { endedMs = nowMs, result = null } = this.#probe ?? { endedMs: -Infinity };
    if (result !== null && nowMs - endedMs <= PROBE_AGE_MS_MAX) {
      this.#probe = { endedMs };
      return result;
    }
    if (nowMs - endedMs < POLL_MS) return null;
    const probe = (this.#probe = {});
    void probeSource(source)
      .catch(errorMessage)
      .then((found) => Object.assign(probe, { result: found, endedMs: this.#clock.monotonicMs() }));
    return null;
  }
}
