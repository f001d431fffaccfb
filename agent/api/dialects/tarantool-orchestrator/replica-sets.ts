import { type Static, Type } from "typebox";

import { object } from "#agent/api/openapi/operation.ts";
import type { Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { NewReplicaSet } from "#shared/contract/tarantool-orchestrator.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { READ_REPLICA_SETS, READ_STATUS, WRITE, defineRoutes, OPERATE } from "./route-access.ts";
import {
  PrimaryBody,
  MemberBody,
  NewReplicaSetBody,
  ReplicaSetBody,
  ReplicaSetPath,
} from "./body-schemas.ts";
import { clusterStatus, RouterView, StorageView } from "./cluster-status.ts";
import { DONE, ok, nodeViewerFor, toWireReplicas, ReplicaView } from "./response-views.ts";
import { byUuid, enveloped, NO_DATA, withLogins } from "./operation-docs.ts";
import { shardingFieldsIn } from "#shared/model/sharding.ts";
import { replicaSetsByUuid } from "#shared/registry/queries/staged-configuration.ts";
import { requireChangeableSet } from "./native-only-databases.ts";

const SETS: Target = { topic: "replicaSets", id: "" };
const set = (uuid: string): Target => ({ topic: "replicaSets", id: uuid });

const NODE_NAMED = "The node is named by `instance_uuid`, or by `hostname_name` as `HOSTNAME:INSTANCE_NAME`.";

/** Orchestrator API reference, "Configuring replica sets". The id `status` is reserved for the status route. */
export const replicaSetRoutes = defineRoutes("Replica sets", (route, { commands, queries }) => {
  route("POST /api/v1/replicaset", WRITE, { body: NewReplicaSetBody })
    .describe("createReplicaSet", "Create a replica set", enveloped(NewReplicaSet))
    .handle(async (request) => {
      const { uuid = crypto.randomUUID(), replicaset } = request.body;
      if (uuid === STATUS)
        throw new AppError("bad_request", { field: "uuid", rule: `must not be ${STATUS}` });
      await commands.submit(
        { type: "replicaset.create", uuid, nodes: replicaset, ...extensionsOf(request.body) },
        writeContext(request, SETS),
      );
      return ok({ replicaset_uuid: uuid });
    });

  route("GET /api/v1/replicaset", READ_REPLICA_SETS)
    .describe("listReplicaSets", "List replica sets and their nodes, by UUID")
    .with(withLogins(byUuid(byUuid(ReplicaView))))
    .handle(async (request) => {
      const viewNode = nodeViewerFor(request, queries);
      const { registry } = queries;
      const sets = replicaSetsByUuid(registry).map((one) => [
        one.uuid,
        toWireReplicas(one, registry, viewNode),
      ]);
      return ok(Object.fromEntries(sets));
    });

  route(`GET /api/v1/replicaset/${STATUS}`, READ_STATUS)
    .describe(
      "getClusterStatus",
      "Get the status of routers and replica sets (`storages` lists the primaries)",
    )
    .with(
      withLogins(
        object({ cluster: object({ routers: Type.Array(RouterView), storages: Type.Array(StorageView) }) }),
      ),
    )
    .handle(async (request) =>
      ok({ cluster: await clusterStatus(queries, nodeViewerFor(request, queries)) }),
    );

  const path = { params: ReplicaSetPath };
  route("GET /api/v1/replicaset/:replicaset", READ_REPLICA_SETS, path)
    .describe(
      "getReplicaSet",
      "Get a replica set, as a map with one entry",
      withLogins(byUuid(byUuid(ReplicaView))),
    )
    .handle(async (request) => {
      const uuid = request.params.replicaset;
      const found = queries.registry.replicaSets.get(uuid);
      if (found === undefined) throw new AppError("replicaset_not_found", { replicaset: uuid });
      const replicas = toWireReplicas(found, queries.registry, nodeViewerFor(request, queries));
      return ok(Object.fromEntries([[uuid, replicas]]));
    });

  route("PUT /api/v1/replicaset/:replicaset", WRITE, { ...path, body: ReplicaSetBody })
    .describe("changeReplicaSet", "Replace the nodes of a replica set", NO_DATA)
    .handle(async (request) => {
      const uuid = request.params.replicaset;
      requireChangeableSet(queries.registry, uuid);
      const { replicaset: nodes } = request.body;
      await commands.submit(
        { type: "replicaset.update", uuid, nodes, ...extensionsOf(request.body) },
        writeContext(request, set(uuid)),
      );
      return DONE;
    });

  route("DELETE /api/v1/replicaset/:replicaset", WRITE, path)
    .describe("deleteReplicaSet", "Delete a replica set; its nodes stay registered", NO_DATA)
    .handle(async (request) => {
      const uuid = request.params.replicaset;
      requireChangeableSet(queries.registry, uuid);
      await commands.submit({ type: "replicaset.delete", uuid }, writeContext(request, set(uuid)));
      return DONE;
    });

  route("POST /api/v1/replicaset/:replicaset/master", OPERATE, { ...path, body: PrimaryBody })
    .describe("setMaster", "Set the primary of a replica set", NO_DATA)
    .about(NODE_NAMED)
    .handle(async (request) => {
      const uuid = request.params.replicaset;
      const node = nodeOf(request.body);
      await commands.submit({ type: "replicaset.set_master", uuid, node }, writeContext(request, set(uuid)));
      return DONE;
    });

  route("POST /api/v1/replicaset/:replicaset/node", WRITE, { ...path, body: MemberBody })
    .describe("addReplica", "Add a node to a replica set", NO_DATA)
    .about(NODE_NAMED)
    .handle(async (request) => {
      const uuid = request.params.replicaset;
      requireChangeableSet(queries.registry, uuid);
      const { master, off } = request.body;
      const role = { ...(master !== undefined && { master }), ...(off !== undefined && { off }) };
      await commands.submit(
        { type: "replicaset.add_node", uuid, node: nodeOf(request.body), ...role },
        writeContext(request, set(uuid)),
      );
      return DONE;
    });
});

const STATUS = "status";

type Extensions = Omit<Static<typeof ReplicaSetBody>, "replicaset">;

/** Returns the extension fields that a request sets, so that the others keep their stored values. */
function extensionsOf({ promise: durability, name, ...rest }: Extensions): Extensions {
  return {
    ...(durability !== undefined && { promise: durability }),
    ...(name !== undefined && { name }),
    ...shardingFieldsIn(rest),
  };
}

function nodeOf({ instance_uuid, hostname_name }: Static<typeof PrimaryBody>): string {
  const node = instance_uuid ?? hostname_name;
  if (node !== undefined) return node;
  throw new AppError("bad_request", {
    field: "instance_uuid",
    rule: "is required unless hostname_name is set",
  });
}
