import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { effectivePolicies } from "./effective-policies.ts";

const DEFAULTS = { minHealthyS: 10, startS: 60, drainS: 60 };

/** The times that govern how a cluster's instances enter and leave service. See `UpdateSettings`. */
export function updateTimingOf(
  state: Pick<RegistryState, "policies">,
  cluster: ElasticCluster,
): typeof DEFAULTS {
  const { balancing } = effectivePolicies(state, cluster);
  const { update = {} } = cluster.desiredState ?? {};
  return {
    minHealthyS: update.min_healthy_s ?? DEFAULTS.minHealthyS,
    startS: update.start_timeout_s ?? balancing?.startS ?? DEFAULTS.startS,
    drainS: update.drain_timeout_s ?? DEFAULTS.drainS,
  };
}
