import type { Clock } from "#agent/ports/clock.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { ReplicaCondition } from "#shared/databases/discovery/sentinel-command.ts";
import { whyNotReady } from "#shared/databases/ha/readiness.ts";

const REFRESH_AFTER_MS = 5000;
const EXPIRE_AFTER_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly reports: EngineReports;
  readonly clock: Clock;
}

/** Caches replica status by host. Reads never block: they return the cached value and refresh in the background. */
export class ReplicaStatusCache {
  readonly #deps: Deps;
  readonly #cache = new Map<
    MemberId,
    { readonly statuses: readonly EngineStatus[]; readonly atMs: number }
  >();
  readonly #refreshing = new Set<MemberId>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  of(uuid: string): ReplicaCondition | null {
    const placement = nodeLocationsOf(this.#deps.registry.state).get(uuid);
    if (placement === undefined) return null;
    const cached = this.#cache.get(placement.peer);
    const ageMs = this.#deps.clock.monotonicMs() - (cached?.atMs ?? -Infinity);
    if (ageMs > REFRESH_AFTER_MS) void this.#refresh(placement.peer);
    if (cached === undefined || ageMs > EXPIRE_AFTER_MS) return null;
    const report = cached.statuses.find((status) => status.uuid === uuid)?.report ?? null;
    if (report === null) return { isLinked: false, offset: 0 };
    return {
      isLinked: whyNotReady(report) === null,
      offset: ENGINES[placement.engine].comparator.progress(report.position),
    };
  }

  /** Caches a failure as an empty status, so a dead host loses its old status and is not polled more often. */
  async #refresh(peer: MemberId): Promise<void> {
    if (this.#refreshing.has(peer)) return;
    this.#refreshing.add(peer);
    const statuses = await this.#deps.reports.of(peer).catch(() => []);
    this.#cache.set(peer, { statuses, atMs: this.#deps.clock.monotonicMs() });
    this.#refreshing.delete(peer);
  }
}
