import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { BalancerReport } from "#shared/model/balancer-report.ts";
import type { Https } from "#shared/model/https.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { challengeThumbprintOf } from "#shared/registry/queries/site-certificates.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { makeHostView } from "./instance-builders.ts";

/** Replaces the registry's scaling groups with ones that are nothing but these sites. */
export function setSites(state: RegistryState, ...sites: readonly (string | Https)[]): void {
  state.scalingGroups.clear();
  for (const [i, site] of sites.entries()) {
    const desiredState = { https: typeof site === "string" ? { host: site } : site };
    state.scalingGroups.set(`g${i}`, { id: `g${i}`, name: `web${i}`, desiredState } as ScalingGroup);
  }
}

export function setAcme(settings: Readonly<Record<string, string>>): Command {
  const changes = Object.entries(settings).map(([key, value]) => ({
    scope: "cluster",
    key: `acme.${key}`,
    value,
  }));
  return { type: "settings.change", changes };
}

/** Hosts with load balancers that serve the current account's challenges, unless `reportOf` says otherwise. */
export function balancingHosts(
  state: RegistryState,
  reportOf: (peer: string) => Partial<BalancerReport> | undefined = () => undefined,
): ClusterView["membership"] {
  return {
    view: (peer) => {
      const own = reportOf(peer) ?? { thumbprint: challengeThumbprintOf(state) ?? "" };
      return makeHostView({ defaultBalancer: "0.0.0.0", balancing: { blocked: [], unserved: [], ...own } });
    },
  };
}
