import type { HostInstances } from "#shared/model/instance-reports.ts";
import type { Binding, ScalingGroup } from "#shared/registry/records/scaling-group.ts";

// Which hosts run a scaling group's load balancer, and on which address. Each host reports its offer, so that the
// host itself and all others decide from the same facts.

/** The value of `balancer_listen` with which a host runs no load balancer. */
export const BALANCERS_OFF = "off";

/** Stands for the binding of an address or of `https`, which every host with a load balancer serves. */
export const ANY_HOSTS = { usesDefaultHosts: true } as const;

export type BalancerOffer = Pick<HostInstances, "balancer" | "defaultBalancer">;

interface Host {
  /** The host's `balancer_listen`, or null if it is not set. */
  readonly setting: string | null;
  readonly hasHaproxy: boolean;
  readonly allowsImages: boolean;
  /** The IP addresses of the host's `api_listen`. */
  readonly apiAddresses: readonly string[];
  /** The host's address in the cluster; undefined before it has joined one. */
  readonly address: string | undefined;
}

export function balancerOfferOf({
  setting,
  hasHaproxy,
  allowsImages,
  apiAddresses,
  address,
}: Host): BalancerOffer {
  if (!hasHaproxy || setting === BALANCERS_OFF) return {};
  if (setting !== null) return { balancer: setting };
  if (!allowsImages || address === undefined) return {};
  // By default, a load balancer is reachable only where the API is.
  const preferred = [...(address.includes(":") ? [] : ["0.0.0.0"]), "::", address];
  return {
    defaultBalancer: preferred.find((one) => apiAddresses.includes(one)) ?? apiAddresses[0] ?? "127.0.0.1",
  };
}

/** Returns the binding of a cluster's load-balancing policy. */
export function balancerBindingOf(cluster: Pick<ScalingGroup, "policies"> | undefined): Binding | undefined {
  return cluster?.policies.find(({ address }) => address !== undefined);
}

/** Returns the address on which a host runs the load balancer of a binding, or null if it does not run it. */
export function listenAddressOf(
  offer: BalancerOffer | undefined,
  binding: Pick<Binding, "usesDefaultHosts"> | undefined,
): string | null {
  return offer?.balancer ?? (binding?.usesDefaultHosts && offer?.defaultBalancer) ?? null;
}
