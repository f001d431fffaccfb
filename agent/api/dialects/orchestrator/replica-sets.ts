import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import type { Static } from "typebox";

import type { Commands, Queries, Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { replicaSetsByUuid } from "#shared/registry/queries/replica-sets.ts";

import { READ_REPLICA_SETS, READ_STATUS, WRITE } from "./route-access.ts";
import { PrimaryBody, MemberBody, NewReplicaSetBody, ReplicaSetBody, ReplicaSetPath } from "./schemas.ts";
import { clusterStatus } from "./cluster-status.ts";
import { DONE, ok, nodeViewerFor, toWireReplicas } from "./wire-format.ts";

const SETS: Target = { topic: "replicaSets", id: "" };
const set = (uuid: string): Target => ({ topic: "replicaSets", id: uuid });

/** Orchestrator API reference, "Configuring replica sets". The id `status` is reserved for the status route. */
export const replicaSetRoutes: FastifyPluginAsyncTypebox<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  const create = { config: WRITE, schema: { body: NewReplicaSetBody } };
  app.post("/api/v1/replicaset", create, async (request) => {
    const { uuid = crypto.randomUUID(), replicaset, promise, name } = request.body;
    if (uuid === STATUS) throw new AppError("bad_request", { field: "uuid", rule: `must not be ${STATUS}` });
    await commands.submit(
      { type: "replicaset.create", uuid, nodes: replicaset, ...extensionsOf({ promise, name }) },
      writeContext(request, SETS),
    );
    return ok({ replicaset_uuid: uuid });
  });

  app.get("/api/v1/replicaset", { config: READ_REPLICA_SETS }, async (request) => {
    const viewNode = nodeViewerFor(request, queries);
    const { registry } = queries;
    const sets = replicaSetsByUuid(registry).map((one) => [
      one.uuid,
      toWireReplicas(one, registry, viewNode),
    ]);
    return ok(Object.fromEntries(sets));
  });

  app.get(`/api/v1/replicaset/${STATUS}`, { config: READ_STATUS }, async (request) =>
    ok({ cluster: await clusterStatus(queries, nodeViewerFor(request, queries)) }),
  );

  const path = { params: ReplicaSetPath };
  app.get("/api/v1/replicaset/:replicaset", { config: READ_REPLICA_SETS, schema: path }, async (request) => {
    const uuid = request.params.replicaset;
    const found = queries.registry.replicaSets.get(uuid);
    if (found === undefined) throw new AppError("replicaset_not_found", { replicaset: uuid });
    const replicas = toWireReplicas(found, queries.registry, nodeViewerFor(request, queries));
    return ok(Object.fromEntries([[uuid, replicas]]));
  });

  const update = { config: WRITE, schema: { ...path, body: ReplicaSetBody } };
  app.put("/api/v1/replicaset/:replicaset", update, async (request) => {
    const uuid = request.params.replicaset;
    const { replicaset: nodes, promise, name } = request.body;
    await commands.submit(
      { type: "replicaset.update", uuid, nodes, ...extensionsOf({ promise, name }) },
      writeContext(request, set(uuid)),
    );
    return DONE;
  });

  app.delete("/api/v1/replicaset/:replicaset", { config: WRITE, schema: path }, async (request) => {
    const uuid = request.params.replicaset;
    await commands.submit({ type: "replicaset.delete", uuid }, writeContext(request, set(uuid)));
    return DONE;
  });

  const primary = { config: WRITE, schema: { ...path, body: PrimaryBody } };
  app.post("/api/v1/replicaset/:replicaset/master", primary, async (request) => {
    const uuid = request.params.replicaset;
    const node = nodeOf(request.body);
    await commands.submit({ type: "replicaset.set_master", uuid, node }, writeContext(request, set(uuid)));
    return DONE;
  });

  const add = { config: WRITE, schema: { ...path, body: MemberBody } };
  app.post("/api/v1/replicaset/:replicaset/node", add, async (request) => {
    const uuid = request.params.replicaset;
    const { master: isPrimary, off } = request.body;
    const role = { ...(isPrimary !== undefined && { master: isPrimary }), ...(off !== undefined && { off }) };
    await commands.submit(
      { type: "replicaset.add_node", uuid, node: nodeOf(request.body), ...role },
      writeContext(request, set(uuid)),
    );
    return DONE;
  });
};

const STATUS = "status";

type Extensions = Pick<Static<typeof ReplicaSetBody>, "promise" | "name">;

/** Drops undefined fields, so that their stored values stay unchanged. */
function extensionsOf({ promise, name }: { [K in keyof Extensions]: Extensions[K] | undefined }): Extensions {
  return { ...(promise !== undefined && { promise }), ...(name !== undefined && { name }) };
}

function nodeOf({ instance_uuid, hostname_name }: Static<typeof PrimaryBody>): string {
  const node = instance_uuid ?? hostname_name;
  if (node !== undefined) return node;
  throw new AppError("bad_request", { field: "instance_uuid", rule: "is required, or hostname_name" });
}
