import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";

const POLL_INTERVAL_MS = 1000;
const CONCURRENT_QUERIES_MAX = 32;

interface HostQuery {
  /** Start time of the latest query for a host's database status. */
  sinceMs: number;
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

  /**
   * Queries a host's database status in the background, unless just done or too many queries are in flight. A query
   * without a response may have been lost in a partition, so it delays the next one only for a while.
   */
  poll(peer: MemberId, nowMs: number, everyMs = POLL_INTERVAL_MS, onResponse: () => void = () => {}): void {
    const host = this.#hosts.get(peer) ?? { sinceMs: -Infinity, endedSinceMs: -Infinity, response: null };
    const isInFlight = host.endedSinceMs < host.sinceMs;
    if (nowMs - host.sinceMs < Math.max(everyMs, isInFlight ? POLL_INTERVAL_MS : 0)) return;
    // Repeated queries leave room for the first query to other hosts.
    if (this.#inFlight >= (isInFlight ? CONCURRENT_QUERIES_MAX / 2 : CONCURRENT_QUERIES_MAX)) return;
    host.sinceMs = nowMs;
    this.#hosts.set(peer, host);
    this.#inFlight += 1;
    void this.#query(peer, host, onResponse);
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
  async #query(peer: MemberId, host: HostQuery, onResponse: () => void): Promise<void> {
    const { sinceMs } = host;
    try {
      const engines = await this.#reports.of(peer);
      if (sinceMs < (host.response?.sinceMs ?? -Infinity)) return;
      host.response = { sinceMs, engines: new Map(engines.map((engine) => [engine.uuid, engine])) };
      onResponse();
    } catch {
      // An unresponsive host proves nothing about its databases. It is queried again later.
    } finally {
      host.endedSinceMs = Math.max(host.endedSinceMs, sinceMs);
      this.#inFlight -= 1;
    }
  }

  reset(): void {
    this.#hosts = new Map();
  }
}
