import type { EngineCfg, EngineFault } from "#agent/ports/engines.ts";

/** Has each database validate its proposed options, and returns the errors. */
export async function faultsOf(
  databases: readonly {
    readonly uuid: string;
    faultOf(cfg: EngineCfg["cfg"]): Promise<string | null>;
  }[],
  cfgs: readonly EngineCfg[],
): Promise<readonly EngineFault[]> {
  const judged = cfgs.map(async ({ uuid, cfg }): Promise<EngineFault[]> => {
    const reason = (await databases.find((one) => one.uuid === uuid)?.faultOf(cfg)) ?? null;
    return reason === null ? [] : [{ uuid, reason }];
  });
  return (await Promise.all(judged)).flat();
}
