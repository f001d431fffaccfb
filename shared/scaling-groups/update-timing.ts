import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { effectivePolicies } from "./effective-policies.ts";
import { START_S_DEFAULT } from "#shared/model/health.ts";
import type { InstanceHealth } from "#shared/model/instance-reports.ts";

const DEFAULTS = { minHealthyS: 10, startS: START_S_DEFAULT, drainS: 60 };

/**
 * The times that govern how a cluster's instances enter and leave service. See `UpdateSettings`. An instance's
 * `health` may ask for a longer start. Only its host knows that, because the times may be its image's.
 */
export function updateTimingOf(
  state: Pick<RegistryState, "policies">,
  cluster: ScalingGroup,
  health?: InstanceHealth,
): typeof DEFAULTS {
  const { balancing } = effectivePolicies(state, cluster);
  const { update = {} } = cluster.desiredState ?? {};
  return {
    minHealthyS: update.min_healthy_s ?? DEFAULTS.minHealthyS,
    startS: update.start_timeout_s ?? Math.max(balancing?.startS ?? DEFAULTS.startS, health?.startS ?? 0),
    drainS: update.drain_timeout_s ?? DEFAULTS.drainS,
  };
}
