import type { Clock } from "#agent/ports/clock.ts";
import type { EngineCfg, EngineFault, EngineJudges, EngineReports } from "#agent/ports/engines.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineStatus } from "#shared/model/engines.ts";

/** Slightly longer than a host's own timeout for a hung database. */
const ANSWER_MS_MAX = 2500;

interface Deps {
  readonly reports: EngineReports & EngineJudges;
  readonly clock: Clock;
}

/** Queries hosts for their database status in parallel. Concurrent queries of one host share a request. */
export class EngineAnswers {
  readonly #deps: Deps;
  readonly #underWay = new Map<MemberId, Promise<readonly EngineStatus[]>>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns the statuses of the hosts that respond in time. Never rejects. */
  async of(peers: Iterable<MemberId>): Promise<ReadonlyMap<MemberId, readonly EngineStatus[]>> {
    const answers = new Map<MemberId, readonly EngineStatus[]>();
    await this.#inTime([...new Set(peers)].map(async (peer) => answers.set(peer, await this.#ask(peer))));
    // Copy the map so that late responses do not change the result.
    return new Map(answers);
  }

  /** Returns the databases that would reject these options, among hosts that respond in time. Never rejects. */
  async faultsOf(cfgs: ReadonlyMap<MemberId, readonly EngineCfg[]>): Promise<readonly EngineFault[]> {
    const faults: EngineFault[] = [];
    const { reports } = this.#deps;
    await this.#inTime(
      [...cfgs].map(async ([peer, own]) => faults.push(...(await reports.judge(peer, own)))),
    );
    return [...faults];
  }

  async #inTime(asked: readonly Promise<unknown>[]): Promise<void> {
    if (asked.length === 0) return;
    const done = new AbortController();
    const late = this.#deps.clock.sleep(ANSWER_MS_MAX, done.signal).catch(() => undefined);
    await Promise.race([Promise.allSettled(asked), late]);
    done.abort();
  }

  #ask(peer: MemberId): Promise<readonly EngineStatus[]> {
    const known = this.#underWay.get(peer);
    if (known !== undefined) return known;
    const asked = this.#deps.reports.of(peer).finally(() => this.#underWay.delete(peer));
    this.#underWay.set(peer, asked);
    return asked;
  }
}
