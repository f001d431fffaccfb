import { Type } from "typebox";

import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import { AnyObject, described, partial, Text } from "#agent/api/openapi/operation.ts";
import type { Commands, Queries } from "#agent/api/ports.ts";
import { entityTag } from "#agent/api/http/conditional-requests.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LocalServices } from "#agent/ports/services.ts";
import type {
  LocalService,
  ServiceCluster,
  ServiceClusterPatch,
  Service,
} from "#shared/contract/services.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import {
  databaseNameOf,
  serviceClusters,
  type ServiceClusterView,
} from "#shared/services/service-cluster-views.ts";
import { schedulableServices } from "#shared/services/schedulable.ts";
import { hostServices } from "#shared/services/host-services.ts";

import { ON_SOCKET, READ_SERVICES, defineRoutes, OPERATE } from "./route-access.ts";

interface Deps {
  readonly commands: Commands;
  readonly queries: Queries;
  readonly services: LocalServices;
  readonly clock: Clock;
}

const SERVICE_PATH = { pathParams: { name: "Name of a service on this host." } };

/** Routes for all hosts' services, service clusters, and the services that this host monitors. */
export const serviceRoutes = defineRoutes("Services", (route, deps, app) => {
  const { commands, queries, services, clock } = deps;

  route("GET /services", READ_SERVICES)
    .describe("listServices", "List the services of all hosts")
    .handle(async () => ({ services: allServices(deps) }));

  route("GET /service-clusters", READ_SERVICES)
    .describe("listServiceClusters", "List service groups")
    .handle(async () => ({
      clusters: serviceClusters(queries.registry, queries.membership, clock.now()).map((cluster) =>
        toCluster(queries, app.history, cluster),
      ),
    }));

  route("PATCH /service-clusters/:id", OPERATE)
    .describe("changeServiceCluster", "Disable or enable a service group")
    .handle(async (request) => {
      const { id } = request.params;
      const context = writeContext(request, { topic: "serviceClusters", id: String(id) });
      await commands.submit(commandOf(id, request.body), context);
      const changed = serviceClusters(queries.registry, queries.membership, clock.now()).find(
        (cluster) => cluster.id === id,
      );
      if (changed === undefined) throw new AppError("service_cluster_not_found", { cluster: String(id) });
      return toCluster(queries, app.history, changed);
    });

  route("GET /local/services", ON_SOCKET)
    .describe("listLocalServices", "List the services that this host monitors")
    .handle(async () => ({ services: services.reports().map(toLocal) }));

  route("PUT /local/services/:name", ON_SOCKET)
    .describe("registerService", "Register a service for this host to monitor", {
      ...SERVICE_PATH,
      body: partial({
        binary: described(Text, "The type of service."),
        cluster: described(Text, "The service group that the service belongs to."),
        backend: Text,
        check: described(AnyObject, 'The health check, such as `{"http": "http://127.0.0.1/health"}`.'),
        interval_s: Type.Number(),
      }),
    })
    .about("The body has the same format as an entry of the `services` setting.")
    .handle(async ({ params, body }) => toLocal(await services.register(params.name, body)));

  route("PUT /local/services/:name/heartbeat", ON_SOCKET)
    .describe("sendHeartbeat", "Report the health of a service; an empty body means healthy", SERVICE_PATH)
    .handle(async ({ params, body }) =>
      toLocal(services.heartbeat(params.name, { state: body?.state ?? "pass", output: body?.output ?? "" })),
    );

  route("DELETE /local/services/:name", ON_SOCKET)
    .describe("unregisterService", "Stop monitoring a registered service", SERVICE_PATH)
    .handle(async ({ params }, reply) => {
      await services.deregister(params.name);
      reply.code(204);
      return null;
    });
});

function allServices({ queries, clock }: Deps): Service[] {
  const { registry, membership } = queries;
  const open = new Set(
    schedulableServices(registry, membership, clock.now()).map(({ uid, name }) => `${uid} ${name}`),
  );
  return hostServices(registry, membership, clock.now()).map((service) => {
    const { disabled: _disabled, ...known } = toLocal(service);
    const { host, uid, name, up, lastHeartbeat } = service;
    const database = databaseNameOf(registry, service.cluster);
    return {
      host,
      ...known,
      database,
      up,
      last_heartbeat_ms: lastHeartbeat,
      open: open.has(`${uid} ${name}`),
    };
  });
}

function toLocal({ name, binary, cluster, state, since, output, disabled }: ServiceReport): LocalService {
  return { name, binary, cluster, state, since_ms: since, output, disabled };
}

function toCluster({ registry }: Queries, history: IndexStamps, cluster: ServiceClusterView): ServiceCluster {
  const { id, name, binary, state, disabled, frozen } = cluster;
  return {
    id,
    name,
    binary,
    state,
    disabled,
    disabled_reason: cluster.disabledReason,
    num_hosts: cluster.numHosts,
    num_down_hosts: cluster.numDownHosts,
    database: databaseNameOf(registry, name),
    last_heartbeat_ms: cluster.lastHeartbeat,
    created_at_ms: cluster.createdAt,
    updated_at_ms: cluster.updatedAt,
    replication_status: cluster.replicationStatus,
    frozen,
    active_backend_id: cluster.activeBackendId,
    etag: entityTag(history, versionOf(registry, "serviceClusters", String(id))),
  };
}

type Patch = Type.Static<typeof ServiceClusterPatch>;
type Change =
  | CommandOf<"servicecluster.enable">
  | CommandOf<"servicecluster.disable">
  | CommandOf<"servicecluster.set">;

/** Maps a service cluster patch to a single registry command, so that it is atomic. */
function commandOf(id: number, { disabled, disabled_reason: reason, ...replication }: Patch): Change {
  const type = "servicecluster.set";
  if (disabled === undefined && reason === undefined) return { type, id, ...replication };
  const refused = (field: string, rule: string) => new AppError("bad_request", { field, rule });
  if (Object.keys(replication).length > 0)
    throw refused("disabled", "cannot be changed together with replication fields; send separate requests");
  if (disabled === true) return { type: "servicecluster.disable", id, reason: reason ?? null };
  if (disabled === undefined || (reason ?? null) !== null)
    throw refused("disabled_reason", "requires `disabled` to be true");
  return { type: "servicecluster.enable", id };
}
