import type { EngineCfg, EngineOptionsError } from "#agent/ports/database-engines.ts";

/** Has each database validate its proposed options, and returns the errors. */
export async function collectOptionErrors(
  databases: readonly {
    readonly uuid: string;
    validateOptions(cfg: EngineCfg["cfg"]): Promise<string | null>;
  }[],
  cfgs: readonly EngineCfg[],
): Promise<readonly EngineOptionsError[]> {
  const results = cfgs.map(async ({ uuid, cfg }): Promise<EngineOptionsError[]> => {
    const reason = (await databases.find((one) => one.uuid === uuid)?.validateOptions(cfg)) ?? null;
    return reason === null ? [] : [{ uuid, reason }];
  });
  return (await Promise.all(results)).flat();
}
