import { Type } from "typebox";

import type { EngineCfg, EngineFault, EngineJudges, EngineReports } from "#agent/ports/engines.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { checkerOf } from "#shared/lib/checker.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { EngineStatus } from "#shared/model/engines.ts";
import { ENGINES_PER_HOST_MAX } from "#shared/registry/limits.ts";

const METHOD = "engines.report";
const JUDGE = "engines.judge";
/** Request timeout. Longer than a host's own timeout for querying its databases. */
const ANSWER_MS_MAX = 4000;

const Answer = Type.Object({ engines: Type.Array(EngineStatus, { maxItems: ENGINES_PER_HOST_MAX }) });
const answers = checkerOf(Answer);
const Wanted = checkerOf(
  Type.Object({
    cfgs: Type.Array(Type.Object({ uuid: Type.String(), cfg: Type.Record(Type.String(), Type.Unknown()) }), {
      maxItems: ENGINES_PER_HOST_MAX,
    }),
  }),
);
const Judged = checkerOf(
  Type.Object({
    faults: Type.Array(Type.Object({ uuid: Type.String(), reason: Type.String() }), {
      maxItems: ENGINES_PER_HOST_MAX,
    }),
  }),
);

/** Status and validation handlers for this host's databases. */
interface Own {
  readonly reports: () => Promise<readonly EngineStatus[]>;
  readonly judge: (cfgs: readonly EngineCfg[]) => Promise<readonly EngineFault[]>;
}
const NONE: Own = { reports: async () => [], judge: async () => [] };

/** Mesh client and server for querying the status of a host's databases and validating their options. */
export class MeshEngineReports implements EngineReports, EngineJudges {
  readonly #transport: Pick<Transport, "self" | "request">;
  #own: Own = NONE;

  constructor({ transport }: { readonly transport: Pick<Transport, "self" | "request" | "onRequest"> }) {
    this.#transport = transport;
    transport.onRequest(METHOD, async () => ({ engines: await this.#own.reports() }));
    transport.onRequest(JUDGE, async (_from, body) => {
      if (!Wanted.Check(body))
        throw new AppError("bad_request", { field: "cfgs", rule: "has an unknown form" });
      const faults = await this.#own.judge(body.cfgs);
      return { faults: faults.map(({ uuid, reason }) => ({ uuid, reason })) };
    });
  }

  /** Serves requests about this host's databases until the result is disposed. */
  serve(reports: Own["reports"], judge: Own["judge"] = NONE.judge): Disposable {
    this.#own = { reports, judge };
    return { [Symbol.dispose]: () => void (this.#own = NONE) };
  }

  async judge(peer: MemberId, cfgs: readonly EngineCfg[]): Promise<readonly EngineFault[]> {
    if (peer === this.#transport.self) return this.#own.judge(cfgs);
    const answer: unknown = await this.#transport.request(
      peer,
      "bulk",
      JUDGE,
      { cfgs: cfgs.map(({ uuid, cfg }) => ({ uuid, cfg: cfg as Wire })) },
      { timeoutMs: ANSWER_MS_MAX },
    );
    return Judged.Check(answer) ? answer.faults : [];
  }

  async of(peer: MemberId): Promise<readonly EngineStatus[]> {
    if (peer === this.#transport.self) return this.#own.reports();
    const answer: unknown = await this.#transport.request(
      peer,
      "bulk",
      METHOD,
      {},
      { timeoutMs: ANSWER_MS_MAX },
    );
    if (answers.Check(answer)) return answer.engines;
    throw new AppError("peer_refused", {
      peer,
      reason: "it describes its databases in an unknown form",
    });
  }
}
