import type { EngineReports } from "#agent/ports/engines.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engines.ts";

/** The same host is asked this often at most, unless the caller is more patient. Milliseconds. */
const ASK_EVERY_MS = 1000;
/** Hosts being asked at once. */
const HOSTS_ASKED_MAX = 32;

interface Asked {
  /** When it was last asked. */
  sinceMs: number;
  isUnderWay: boolean;
  /** When the last query began that has ended, with or without a response. */
  endedSinceMs: number;
  answer: { readonly sinceMs: number; readonly engines: ReadonlyMap<string, EngineStatus> } | null;
}

/** What hosts say of their databases, for as long as somebody wants to know. */
export class EngineSurvey {
  readonly #reports: EngineReports;
  #hosts = new Map<MemberId, Asked>();
  #underWay = 0;

  constructor(reports: EngineReports) {
    this.#reports = reports;
  }

  /** Asks in the background, unless this host was asked just now or too many are being asked. `answered`: called when it has answered. */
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

  /** What a database answered to a question that was asked at that time or later; null while there is no such answer. */
  reportOf(peer: MemberId, node: string, afterMs: number): EngineReport | null {
    const answer = this.#hosts.get(peer)?.answer ?? null;
    if (answer === null || answer.sinceMs < afterMs) return null;
    return answer.engines.get(node)?.report ?? null;
  }

  /** Whether no query that began at that time or later has ended yet. */
  isPending(peer: MemberId, afterMs: number): boolean {
    return (this.#hosts.get(peer)?.endedSinceMs ?? -Infinity) < afterMs;
  }

  /** Never rejects: a host that does not answer says nothing about its databases, and is asked again. */
  async #ask(peer: MemberId, asked: Asked, answered: () => void): Promise<void> {
    try {
      const engines = await this.#reports.of(peer);
      asked.answer = {
        sinceMs: asked.sinceMs,
        engines: new Map(engines.map((engine) => [engine.uuid, engine])),
      };
      answered();
    } catch {
      // As above.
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
