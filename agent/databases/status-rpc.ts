import { Type } from "typebox";

import type {
  EngineCfg,
  EngineOptionsError,
  EngineOptionsValidator,
  EngineReports,
} from "#agent/ports/database-engines.ts";
import type { Transport, Wire } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { EngineStatus } from "#shared/model/engine-status.ts";
import { ENGINES_PER_HOST_MAX } from "#shared/registry/limits.ts";

const REPORT_METHOD = "engines.report";
const VALIDATE_METHOD = "engines.judge";
/** Request timeout. Longer than a host's own timeout for querying its databases. */
const RESPONSE_MS_MAX = 4000;

const ReportResponse = Type.Object({ engines: Type.Array(EngineStatus, { maxItems: ENGINES_PER_HOST_MAX }) });
const reportResponseChecker = lazyValidator(ReportResponse);
const validateRequestChecker = lazyValidator(
  Type.Object({
    cfgs: Type.Array(Type.Object({ uuid: Type.String(), cfg: Type.Record(Type.String(), Type.Unknown()) }), {
      maxItems: ENGINES_PER_HOST_MAX,
    }),
  }),
);
const validateResponseChecker = lazyValidator(
  Type.Object({
    faults: Type.Array(Type.Object({ uuid: Type.String(), reason: Type.String() }), {
      maxItems: ENGINES_PER_HOST_MAX,
    }),
  }),
);

interface LocalHandlers {
  readonly reports: () => Promise<readonly EngineStatus[]>;
  readonly validate: (cfgs: readonly EngineCfg[]) => Promise<readonly EngineOptionsError[]>;
}
const NONE: LocalHandlers = { reports: async () => [], validate: async () => [] };

/** Mesh client and server for querying the status of a host's databases and validating their options. */
export class MeshEngineReports implements EngineReports, EngineOptionsValidator {
  readonly #transport: Pick<Transport, "self" | "request">;
  #local: LocalHandlers = NONE;

  constructor({ transport }: { readonly transport: Pick<Transport, "self" | "request" | "onRequest"> }) {
    this.#transport = transport;
    transport.onRequest(REPORT_METHOD, async () => ({ engines: await this.#local.reports() }));
    transport.onRequest(VALIDATE_METHOD, async (_from, body) => {
      if (!validateRequestChecker.Check(body))
        throw new AppError("bad_request", { field: "cfgs", rule: "has an unknown form" });
      const faults = await this.#local.validate(body.cfgs);
      return { faults: faults.map(({ uuid, reason }) => ({ uuid, reason })) };
    });
  }

  serve(reports: LocalHandlers["reports"], validate: LocalHandlers["validate"] = NONE.validate): Disposable {
    this.#local = { reports, validate };
    return { [Symbol.dispose]: () => void (this.#local = NONE) };
  }

  async validate(peer: MemberId, cfgs: readonly EngineCfg[]): Promise<readonly EngineOptionsError[]> {
    if (peer === this.#transport.self) return this.#local.validate(cfgs);
    const response: unknown = await this.#transport.request(
      peer,
      "bulk",
      VALIDATE_METHOD,
      { cfgs: cfgs.map(({ uuid, cfg }) => ({ uuid, cfg: cfg as Wire })) },
      { timeoutMs: RESPONSE_MS_MAX },
    );
    return validateResponseChecker.Check(response) ? response.faults : [];
  }

  async of(peer: MemberId): Promise<readonly EngineStatus[]> {
    if (peer === this.#transport.self) return this.#local.reports();
    const response: unknown = await this.#transport.request(
      peer,
      "bulk",
      REPORT_METHOD,
      {},
      { timeoutMs: RESPONSE_MS_MAX },
    );
    if (reportResponseChecker.Check(response)) return response.engines;
    throw new AppError("peer_refused", {
      peer,
      reason: "it describes its databases in an unknown form",
    });
  }
}
