import type { Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { NOT_SAFE_WITH_OWN_TLS } from "#shared/model/durability-options.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import { stagedConfiguration } from "#shared/registry/queries/staged-configuration.ts";

/**
 * Has the databases validate changed options first, so that a version is not applied by only some of them. Unresponsive
 * databases are skipped; their errors surface later. Throws `cfg_error`.
 */
export async function requireValidOptions({ registry, engines }: Queries): Promise<void> {
  const locations = nodeLocationsOf(registry);
  const before = new Map(appliedConfiguration(registry)?.nodes.map(({ uuid, cfg }) => [uuid, cfg]));
  const changed = stagedConfiguration(registry).nodes.flatMap(({ uuid, cfg }) => {
    const peer = locations.get(uuid)?.peer;
    const isSame = canonicalJson(cfg) === canonicalJson(before.get(uuid) ?? {});
    return peer === undefined || isSame ? [] : [{ peer, uuid, cfg }];
  });
  const byPeer = Map.groupBy(changed, ({ peer }) => peer);
  const cfgs = new Map([...byPeer].map(([peer, all]) => [peer, all.map(({ uuid, cfg }) => ({ uuid, cfg }))]));
  const [error] = (await engines?.validateOptions?.(cfgs)) ?? [];
  if (error === undefined) return;
  throw new AppError("cfg_error", { where: `the cfg of the node ${error.uuid}`, reason: error.reason });
}

/** Throws `cfg_error` if a Redis with the operator's TLS files would become a replica of a `safe` set. */
export async function requireSafeIsPossible(
  { registry, engines }: Queries,
  { replicaSets }: Pick<Configuration, "replicaSets">,
): Promise<void> {
  const locations = nodeLocationsOf(registry);
  const becomingSafe = replicaSets
    .filter((set) => set.promise === "safe")
    .flatMap(({ nodes }) => nodes.map(({ uuid }) => uuid))
    .filter((uuid) => appliedSetOf(registry, uuid)?.promise !== "safe");
  const statuses = await engines?.of(becomingSafe.flatMap((uuid) => locations.get(uuid)?.peer ?? []));
  const unfit = [...(statuses?.values() ?? [])]
    .flat()
    .find(({ uuid, report }) => report?.tls === true && becomingSafe.includes(uuid));
  if (unfit !== undefined)
    throw new AppError("cfg_error", {
      where: `the node ${unfit.uuid}`,
      reason: `cannot be safe: ${NOT_SAFE_WITH_OWN_TLS}`,
    });
}
