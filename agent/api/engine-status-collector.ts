import type { Clock } from "#agent/ports/clock.ts";
import type {
  EngineCfg,
  EngineOptionsError,
  EngineOptionsValidator,
  EngineReports,
} from "#agent/ports/database-engines.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { SlowestQueries } from "#shared/model/slowest-queries.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";

/** Timeout for querying a host; slightly longer than the host's own timeout for a hung database. */
const QUERY_TIMEOUT_MS = 2500;

interface Deps {
  readonly reports: EngineReports & EngineOptionsValidator;
  readonly clock: Clock;
}

/** Queries hosts for their database status in parallel. Concurrent queries of one host share a request. */
export class EngineStatusCollector {
  readonly #deps: Deps;
  readonly #inFlight = new Map<MemberId, Promise<readonly EngineStatus[]>>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns the database statuses from the hosts that respond in time. Never rejects. */
  async of(peers: Iterable<MemberId>): Promise<ReadonlyMap<MemberId, readonly EngineStatus[]>> {
    const responses = new Map<MemberId, readonly EngineStatus[]>();
    await this.#settleWithTimeout(
      [...new Set(peers)].map(async (peer) => responses.set(peer, await this.#query(peer))),
    );
    // Copy the map so that late responses do not change the result.
    return new Map(responses);
  }

  /** Returns the databases that would reject these options, among hosts that respond in time. Never rejects. */
  async validateOptions(
    cfgs: ReadonlyMap<MemberId, readonly EngineCfg[]>,
  ): Promise<readonly EngineOptionsError[]> {
    const errors: EngineOptionsError[] = [];
    const { reports } = this.#deps;
    await this.#settleWithTimeout(
      [...cfgs].map(async ([peer, own]) => errors.push(...(await reports.validate(peer, own)))),
    );
    return [...errors];
  }

  async slowestQueries(peer: MemberId, node: string): Promise<SlowestQueries> {
    return (await this.#deps.reports.slowestQueries?.(peer, node)) ?? { queries: null };
  }

  async #settleWithTimeout(pending: readonly Promise<unknown>[]): Promise<void> {
    if (pending.length === 0) return;
    await raceTimeout(this.#deps.clock, QUERY_TIMEOUT_MS, Promise.allSettled(pending));
  }

  #query(peer: MemberId): Promise<readonly EngineStatus[]> {
    const known = this.#inFlight.get(peer);
    if (known !== undefined) return known;
    const pending = this.#deps.reports.of(peer).finally(() => this.#inFlight.delete(peer));
    this.#inFlight.set(peer, pending);
    return pending;
  }
}
