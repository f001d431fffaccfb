import type { EpochMs } from "#shared/lib/time.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { hostServices, type HostService, type ServiceFacts } from "./host-services.ts";

type Kind = Pick<ServiceReport, "cluster" | "binary">;

/** Returns the services that accept new placements: up, enabled, and not in a disabled or frozen cluster. */
export function schedulableServices(
  state: Readonly<RegistryState>,
  facts: ServiceFacts,
  now: EpochMs,
): HostService[] {
  const closed = new Set(
    [...state.serviceClusters.values()]
      .filter(({ disabled, frozen }) => disabled || frozen)
      .map(({ name, binary }) => serviceClusterKey({ cluster: name, binary })),
  );
  return hostServices(state, facts, now).filter(
    (service) => service.up && !service.disabled && !closed.has(serviceClusterKey(service)),
  );
}

export function serviceClusterKey({ cluster, binary }: Kind): string {
  return `${binary}\n${cluster ?? ""}`;
}
