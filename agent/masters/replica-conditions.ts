import type { Clock } from "#agent/ports/clock.ts";
import type { EngineReports } from "#agent/ports/engines.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { placesOf } from "#shared/databases/seats.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { isStreaming, type EngineStatus } from "#shared/model/engines.ts";
import type { ReplicaCondition } from "#shared/sentinel/sentinel-command.ts";

/** Ages at which a host's cached status is refreshed, and at which it is ignored. */
const FRESH_MS = 5000;
const COUNTS_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly reports: EngineReports;
  readonly clock: Clock;
}

/** Caches replica status by host. Reads never block: they return the cached value and refresh in the background. */
export class ReplicaConditions {
  readonly #deps: Deps;
  readonly #known = new Map<
    MemberId,
    { readonly statuses: readonly EngineStatus[]; readonly atMs: number }
  >();
  readonly #asked = new Set<MemberId>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  of(uuid: string): ReplicaCondition | null {
    const place = placesOf(this.#deps.registry.state).get(uuid);
    if (place === undefined) return null;
    const known = this.#known.get(place.peer);
    const ageMs = this.#deps.clock.monotonicMs() - (known?.atMs ?? -Infinity);
    if (ageMs > FRESH_MS) void this.#ask(place.peer);
    if (known === undefined || ageMs > COUNTS_MS) return null;
    const report = known.statuses.find((status) => status.uuid === uuid)?.report ?? null;
    if (report === null) return { isLinked: false, offset: 0 };
    return {
      isLinked: report.replication.some(isStreaming),
      offset: ENGINES[place.engine].measure.progress(report.position),
    };
  }

  /**
   * Caches a failure as an empty status, so that a dead host is not polled more often and its old status is dropped.
   */
  async #ask(peer: MemberId): Promise<void> {
    if (this.#asked.has(peer)) return;
    this.#asked.add(peer);
    const statuses = await this.#deps.reports.of(peer).catch(() => []);
    this.#known.set(peer, { statuses, atMs: this.#deps.clock.monotonicMs() });
    this.#asked.delete(peer);
  }
}
