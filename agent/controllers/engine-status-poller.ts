import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";

const POLL_INTERVAL_MS = 1000;
const CONCURRENT_QUERIES_MAX = 32;

interface HostQuery {
  /** Start time of the latest query for a host's database status. */
  sinceMs: number;
  isInFlight: boolean;
  /** Start time of the latest finished database status query, whether or not it got a response. */
  endedSinceMs: number;
  response: { readonly sinceMs: number; readonly engines: ReadonlyMap<string, EngineStatus> } | null;
}

/** Queries hosts for the status of their databases on request, and caches the responses. */
export class EngineStatusPoller {
  readonly #reports: EngineReports;
  #hosts = new Map<MemberId, HostQuery>();
  #inFlight = 0;

  constructor(reports: EngineReports) {
    this.#reports = reports;
  }

  /** Queries a host's database status in the background, unless just done or too many queries are in flight. */
  poll(peer: MemberId, nowMs: number, everyMs = POLL_INTERVAL_MS, onResponse: () => void = () => {}): void {
    const known = this.#hosts.get(peer);
    if (known !== undefined && (known.isInFlight || nowMs - known.sinceMs < everyMs)) return;
    if (this.#inFlight >= CONCURRENT_QUERIES_MAX) return;
    const query: HostQuery = {
      sinceMs: nowMs,
      isInFlight: true,
      endedSinceMs: known?.endedSinceMs ?? -Infinity,
      response: known?.response ?? null,
    };
    this.#hosts.set(peer, query);
    this.#inFlight += 1;
    void this.#query(peer, query, onResponse);
  }

  /** Returns a database's report from a query started at or after `afterMs`, or null if there is none. */
  reportOf(peer: MemberId, node: string, afterMs: number): EngineReport | null {
    const response = this.#hosts.get(peer)?.response ?? null;
    if (response === null || response.sinceMs < afterMs) return null;
    return response.engines.get(node)?.report ?? null;
  }

  /** Returns true until a query for the host's database status, started at or after `afterMs`, has finished. */
  isPending(peer: MemberId, afterMs: number): boolean {
    return (this.#hosts.get(peer)?.endedSinceMs ?? -Infinity) < afterMs;
  }

  /** Queries a host for the status of its databases and caches the response. Never rejects. */
  async #query(peer: MemberId, query: HostQuery, onResponse: () => void): Promise<void> {
    try {
      const engines = await this.#reports.of(peer);
      query.response = {
        sinceMs: query.sinceMs,
        engines: new Map(engines.map((engine) => [engine.uuid, engine])),
      };
      onResponse();
    } catch {
      // An unresponsive host proves nothing about its databases. It is queried again later.
    } finally {
      query.isInFlight = false;
      query.endedSinceMs = query.sinceMs;
      this.#inFlight -= 1;
    }
  }

  reset(): void {
    this.#hosts = new Map();
  }
}
