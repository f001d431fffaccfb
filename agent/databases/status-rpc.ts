import { Type } from "typebox";

import { defineRpc, badRequest, peerRefused } from "#agent/lib/rpc.ts";
import type {
  EngineCfg,
  EngineOptionsError,
  EngineOptionsValidator,
  EngineReports,
} from "#agent/ports/database-engines.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { EngineStatus } from "#shared/model/engine-status.ts";
import { SlowestQueries } from "#shared/model/slowest-queries.ts";
import { ENGINES_PER_HOST_MAX } from "#shared/registry/limits.ts";

/** Timeout for asking another host about its databases. Longer than that host's own timeout for querying them. */
const RESPONSE_MS_MAX = 4000;

const PER_HOST = { maxItems: ENGINES_PER_HOST_MAX };
const REPORT = defineRpc("engines.report", "bulk", {
  request: Type.Object({ node: Type.Optional(Type.String()) }),
  response: Type.Object({ engines: Type.Array(EngineStatus, PER_HOST) }),
  onBadResponse: peerRefused("the host reported its databases in an unknown format"),
});
const Cfg = Type.Object({ uuid: Type.String(), cfg: Type.Record(Type.String(), Type.Unknown()) });
const Fault = Type.Object({ uuid: Type.String(), reason: Type.String() });
const VALIDATE = defineRpc("engines.judge", "bulk", {
  request: Type.Object({ cfgs: Type.Array(Cfg, PER_HOST) }),
  response: Type.Object({ faults: Type.Array(Fault, PER_HOST) }),
  onBadRequest: badRequest("cfgs", "has an unknown format"),
  onBadResponse: () => ({ faults: [] }),
});
const QUERIES = defineRpc("engines.slowest_queries", "bulk", {
  request: Type.Object({ node: Type.String() }),
  response: SlowestQueries,
  onBadResponse: peerRefused("the host reported its queries in an unknown format"),
});

interface LocalHandlers {
  readonly reports: (node?: string) => Promise<readonly EngineStatus[]>;
  readonly validate: (cfgs: readonly EngineCfg[]) => Promise<readonly EngineOptionsError[]>;
  readonly queries: (node: string) => Promise<SlowestQueries>;
}
const NONE: LocalHandlers = {
  reports: async () => [],
  validate: async () => [],
  queries: async () => ({ queries: null }),
};

/** Mesh client and server for querying the status of a host's databases and validating their options. */
export class MeshEngineReports implements EngineReports, EngineOptionsValidator {
  readonly #transport: Pick<Transport, "self" | "request">;
  #local: LocalHandlers = NONE;

  constructor({ transport }: { readonly transport: Pick<Transport, "self" | "request" | "onRequest"> }) {
    this.#transport = transport;
    REPORT.handle(transport, async ({ node }) => ({ engines: await this.#local.reports(node) }));
    QUERIES.handle(transport, ({ node }) => this.#local.queries(node));
    VALIDATE.handle(transport, async ({ cfgs }) => {
      const faults = await this.#local.validate(cfgs);
      return { faults: faults.map(({ uuid, reason }) => ({ uuid, reason })) };
    });
  }

  serve(
    reports: LocalHandlers["reports"],
    validate: LocalHandlers["validate"] = NONE.validate,
    queries: LocalHandlers["queries"] = NONE.queries,
  ): Disposable {
    this.#local = { reports, validate, queries };
    return { [Symbol.dispose]: () => void (this.#local = NONE) };
  }

  async validate(peer: MemberId, cfgs: readonly EngineCfg[]): Promise<readonly EngineOptionsError[]> {
    if (peer === this.#transport.self) return this.#local.validate(cfgs);
    const request = { cfgs: cfgs.map(({ uuid, cfg }) => ({ uuid, cfg })) };
    return (await VALIDATE.call(this.#transport, peer, request, { timeoutMs: RESPONSE_MS_MAX })).faults;
  }

  slowestQueries(peer: MemberId, node: string): Promise<SlowestQueries> {
    if (peer === this.#transport.self) return this.#local.queries(node);
    return QUERIES.call(this.#transport, peer, { node }, { timeoutMs: RESPONSE_MS_MAX });
  }

  async of(peer: MemberId, node?: string): Promise<readonly EngineStatus[]> {
    if (peer === this.#transport.self) return this.#local.reports(node);
    const request = node === undefined ? {} : { node };
    return (await REPORT.call(this.#transport, peer, request, { timeoutMs: RESPONSE_MS_MAX })).engines;
  }
}
