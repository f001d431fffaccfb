import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type } from "typebox";

import type { IndexStamps } from "#agent/api/index-stamps.ts";
import type { Commands, Queries } from "#agent/api/ports.ts";
import { entityTag } from "#agent/api/http/conditional-requests.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LocalServices } from "#agent/ports/services.ts";
import {
  LocalService,
  LocalServiceList,
  ServiceCluster,
  ServiceClusterList,
  ServiceClusterPatch,
  ServiceHeartbeat,
  ServiceList,
  type Service,
} from "#shared/contract/services.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ServiceReport } from "#shared/model/services.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { serviceClusters, type ServiceClusterView } from "#shared/services/cluster-views.ts";
import { schedulableServices } from "#shared/services/schedulable.ts";
import { hostServices } from "#shared/services/host-services.ts";

import { ON_SOCKET, READ_SERVICES, WRITE } from "./route-access.ts";

interface Deps {
  readonly commands: Commands;
  readonly queries: Queries;
  readonly services: LocalServices;
  readonly clock: Clock;
}

const ClusterParams = Type.Object({ id: Type.Integer({ minimum: 0 }) });
const LocalParams = Type.Object({ name: Type.String({ minLength: 1, maxLength: 63 }) });
const ServiceDefinition = Type.Record(Type.String(), Type.Unknown());

/** Routes for all hosts' services, service clusters, and the services that this host monitors. */
export const serviceRoutes: FastifyPluginAsyncTypebox<Deps> = async (app, deps) => {
  const { commands, queries, services, clock } = deps;

  app.get("/services", { schema: { response: { 200: ServiceList } }, config: READ_SERVICES }, async () => ({
    services: allServices(deps),
  }));

  const list = { schema: { response: { 200: ServiceClusterList } }, config: READ_SERVICES };
  app.get("/service-clusters", list, async () => ({
    clusters: serviceClusters(queries.registry, queries.membership, clock.now()).map((cluster) =>
      toCluster(queries, app.history, cluster),
    ),
  }));

  const change = { params: ClusterParams, body: ServiceClusterPatch, response: { 200: ServiceCluster } };
  app.patch("/service-clusters/:id", { schema: change, config: WRITE }, async (request) => {
    const { id } = request.params;
    const context = writeContext(request, { topic: "serviceClusters", id: String(id) });
    await commands.submit(commandOf(id, request.body), context);
    const changed = serviceClusters(queries.registry, queries.membership, clock.now()).find(
      (cluster) => cluster.id === id,
    );
    if (changed === undefined) throw new AppError("service_cluster_not_found", { cluster: String(id) });
    return toCluster(queries, app.history, changed);
  });

  const local = { schema: { response: { 200: LocalServiceList } }, config: ON_SOCKET };
  app.get("/local/services", local, async () => ({ services: services.reports().map(toLocal) }));

  const register = { params: LocalParams, body: ServiceDefinition, response: { 200: LocalService } };
  app.put("/local/services/:name", { schema: register, config: ON_SOCKET }, async ({ params, body }) =>
    toLocal(await services.register(params.name, body)),
  );

  const beat = { params: LocalParams, body: ServiceHeartbeat, response: { 200: LocalService } };
  app.put("/local/services/:name/heartbeat", { schema: beat, config: ON_SOCKET }, async ({ params, body }) =>
    toLocal(services.heartbeat(params.name, { state: body?.state ?? "pass", output: body?.output ?? "" })),
  );

  const removal = { schema: { params: LocalParams, response: { 204: Type.Null() } }, config: ON_SOCKET };
  app.delete("/local/services/:name", removal, async ({ params }, reply) => {
    await services.deregister(params.name);
    reply.code(204);
    return null;
  });
};

function allServices({ queries, clock }: Deps): Service[] {
  const { registry, membership } = queries;
  const open = new Set(
    schedulableServices(registry, membership, clock.now()).map(({ uid, name }) => `${uid} ${name}`),
  );
  return hostServices(registry, membership, clock.now()).map((service) => {
    const { disabled: _disabled, ...known } = toLocal(service);
    const { host, uid, name, up, lastHeartbeat } = service;
    return { host, ...known, up, last_heartbeat_ms: lastHeartbeat, open: open.has(`${uid} ${name}`) };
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

/** Maps the patch to a single command, so that it is atomic. */
function commandOf(id: number, { disabled, disabled_reason: reason, ...replication }: Patch): Change {
  const type = "servicecluster.set";
  if (disabled === undefined && reason === undefined) return { type, id, ...replication };
  const refused = (field: string, rule: string) => new AppError("bad_request", { field, rule });
  if (Object.keys(replication).length > 0) throw refused("disabled", "is changed by itself");
  if (disabled === true) return { type: "servicecluster.disable", id, reason: reason ?? null };
  if (disabled === undefined || (reason ?? null) !== null)
    throw refused("disabled_reason", "is for `disabled`: true");
  return { type: "servicecluster.enable", id };
}
