import { Type } from "typebox";

import { each, object, orNull, returns, Text } from "#agent/api/openapi/operation.ts";
import { isAtLeast, type Microversion } from "#agent/api/openstack/microversions.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { type ServiceClusterView, serviceClusters } from "#shared/services/service-cluster-views.ts";
import { serviceClusterKey } from "#shared/services/schedulable.ts";
import { hostServices, type HostService } from "#shared/services/host-services.ts";

import { matchesClusterName, type Query } from "./cluster-list-filters.ts";
import { DEFAULT_BINARY } from "./find-cluster.ts";
import { READ_CLUSTERS, WRITE, defineRoutes } from "./route-access.ts";
import { BACKEND_STATES_SINCE, CLUSTERS_SINCE, versionOf } from "./microversions.ts";
import { toTime, BACKEND, State, Status } from "./cluster-view.ts";

export const ServiceView = object(
  {
    ...each("host zone binary", Text),
    state: State,
    status: Status,
    ...each("updated_at disabled_reason", orNull(Text)),
  },
  { cluster: orNull(Text), ...BACKEND, backend_state: State },
);

/** Lists individual services, to show which host of a cluster is down (Block Storage API v3, "Services"). */
export const serviceRoutes = defineRoutes("Clusters", (route, { queries, clock }, app) => {
  route("GET /os-services", READ_CLUSTERS)
    .describe("listServices", "List services")
    .with(returns(object({ services: Type.Array(ServiceView) }), { query: each("host binary", Text) }))
    .handle(async (request) => {
      const { registry, membership } = queries;
      const now = clock.now();
      const clusters = new Map(
        serviceClusters(registry, membership, now).map((one) => [
          serviceClusterKey({ cluster: one.name, binary: one.binary }),
          one,
        ]),
      );
      const query = request.query as Query;
      const queryParam = (key: string): string => [query[key] ?? ""].flat().at(-1) ?? "";
      const [host, binary] = [queryParam("host"), queryParam("binary")];
      const services = hostServices(registry, membership, now)
        .filter((service) => host === "" || matchesClusterName({ name: nameOf(service) }, host))
        .filter((service) => binary === "" || service.binary === binary)
        .map((service) => ({
          host: nameOf(service),
          zone: zoneOf(registry, service),
          ...toService(service, clusters.get(serviceClusterKey(service)), versionOf(request)),
        }));
      return { services };
    });

  app.put<{ Params: { readonly action: string } }>("/os-services/:action", { config: WRITE }, async () => {
    const why =
      "This API cannot change a single service. Disable the cluster that the service belongs to, or disable the service in its host's settings.";
    throw new AppError("bad_request", { field: "host", rule: "cannot be changed through this API" }, why);
  });
});

/** Returns the host name with its backend, in Cinder's format: `storage-1@lvm`. */
function nameOf({ host, cluster }: HostService): string {
  return `${host}${/@.*$/.exec(cluster ?? "")?.[0] ?? ""}`;
}

function zoneOf(state: Readonly<RegistryState>, { peer }: HostService): string {
  const member = state.members.get(peer);
  return (member === undefined ? undefined : groupOf(state, member)?.name) ?? "nova";
}

function toService(
  { binary, cluster, disabled, up, lastHeartbeat }: HostService,
  owner: ServiceClusterView | undefined,
  version: Microversion,
) {
  const isDisabled = disabled || owner?.disabled === true;
  const state = up ? "up" : "down";
  return {
    binary,
    status: isDisabled ? "disabled" : "enabled",
    state,
    updated_at: lastHeartbeat === null ? null : toTime(lastHeartbeat),
    disabled_reason: isDisabled ? (owner?.disabledReason ?? null) : null,
    ...(isAtLeast(version, CLUSTERS_SINCE) ? { cluster } : {}),
    ...(binary === DEFAULT_BINARY
      ? {
          replication_status: owner?.replicationStatus ?? null,
          active_backend_id: owner?.activeBackendId ?? null,
          frozen: owner?.frozen ?? false,
          ...(isAtLeast(version, BACKEND_STATES_SINCE) ? { backend_state: state } : {}),
        }
      : {}),
  };
}
