import type { EngineReports } from "#agent/ports/engines.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engines.ts";

/** Default minimum interval between queries to one host. */
const ASK_EVERY_MS = 1000;
const HOSTS_ASKED_MAX = 32;

interface Asked {
  /** Start time of the latest query. */
  sinceMs: number;
  isUnderWay: boolean;
  /** Start time of the latest finished query, whether or not it got a response. */
  endedSinceMs: number;
  answer: { readonly sinceMs: number; readonly engines: ReadonlyMap<string, EngineStatus> } | null;
}

/** Queries hosts for the status of their databases on request, and caches the responses. */
export class EngineSurvey {
  readonly #reports: EngineReports;
  #hosts = new Map<MemberId, Asked>();
  #underWay = 0;

  constructor(reports: EngineReports) {
    this.#reports = reports;
  }

  /** Queries a host in the background, unless it was just queried or too many queries are in flight. */
  ask(peer: MemberId, nowMs: number, everyMs = ASK_EVERY_MS, answered: () => void = () => {}): void {
    const known = this.#hosts.get(peer);
    if (known !== undefined && (known.isUnderWay || nowMs - known.sinceMs < everyMs)) return;
    if (this.#underWay >= HOSTS_ASKED_MAX) return;
    const asked: Asked = {
      sinceMs: nowMs,
      isUnderWay: true,
      endedSinceMs: known?.endedSinceMs ?? -Infinity,
      answer: known?.answer ?? null,
    };
    this.#hosts.set(peer, asked);
    this.#underWay += 1;
    void this.#ask(peer, asked, answered);
  }

  /** Returns a database's report from a query started at or after `afterMs`, or null if there is none. */
  reportOf(peer: MemberId, node: string, afterMs: number): EngineReport | null {
    const answer = this.#hosts.get(peer)?.answer ?? null;
    if (answer === null || answer.sinceMs < afterMs) return null;
    return answer.engines.get(node)?.report ?? null;
  }

  /** Returns true until a query started at or after `afterMs` has finished. */
  isPending(peer: MemberId, afterMs: number): boolean {
    return (this.#hosts.get(peer)?.endedSinceMs ?? -Infinity) < afterMs;
  }

  /** Never rejects. */
  async #ask(peer: MemberId, asked: Asked, answered: () => void): Promise<void> {
    try {
      const engines = await this.#reports.of(peer);
      asked.answer = {
        sinceMs: asked.sinceMs,
        engines: new Map(engines.map((engine) => [engine.uuid, engine])),
      };
      answered();
    } catch {
      // An unresponsive host proves nothing about its databases. It is queried again later.
    } finally {
      asked.isUnderWay = false;
      asked.endedSinceMs = asked.sinceMs;
      this.#underWay -= 1;
    }
  }

  reset(): void {
    this.#hosts = new Map();
  }
}
