import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { NotAcceptable } from "./errors.ts";
import { READ_NODES, WRITE_CLUSTER, defineRoutes } from "./route-access.ts";
import { memberOf, NodePath } from "./nodes.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";

/** A Redis Enterprise action object. Node actions complete before the response is sent. */
const ActionView = Type.Object({
  name: Type.String(),
  node_uid: Type.String(),
  status: Type.Literal("completed"),
  progress: Type.Literal(100),
});
const ActionPath = Type.Object({ ...NodePath.properties, action: Type.String() });

/** Node action routes. Only `remove` is supported. */
export const nodeActionRoutes = defineRoutes("Nodes", (route, { commands, queries }) => {
  const list = { params: NodePath, response: { 200: Type.Object({ actions: Type.Array(ActionView) }) } };
  route("GET /v1/nodes/:uid/actions", READ_NODES, list)
    .describe("listNodeActions", "List a node's running actions (always empty)")
    .handle(async ({ params }) => {
      memberOf(queries, params.uid);
      return { actions: [] };
    });

  const start = { params: ActionPath, response: { 200: ActionView } };
  route("POST /v1/nodes/:uid/actions/:action", WRITE_CLUSTER, start)
    .describe("actOnNode", "Remove a node permanently")
    .about("Refused while the node has instances or hosts a database primary.")
    .handle(async (request) => {
      const { uid, action } = request.params;
      if (action !== "remove") {
        const rule = "must be 'remove': no other node action is supported";
        throw new NotAcceptable("action_not_supported", { field: "action", rule });
      }
      const member = memberOf(queries, uid);
      requireEmpty(queries, member);
      // No idempotency key is needed: a retry finds that the node is gone.
      const { key: _key, ...context } = writeContext(request);
      await commands.removeMember(member.peer, { ...context, force: true });
      return { name: action, node_uid: uid, status: "completed", progress: 100 } as const;
    });
});

/** Rejects a node with instances or primaries: unlike in Redis Enterprise, the operator must move them first. */
function requireEmpty({ registry }: Queries, { peer, name }: Member): void {
  const { instances } = instancesOn(registry, peer);
  const sets = [...registry.masters.values()].filter(({ host, node }) => host === peer && node !== null);
  const names = [...instances.map((one) => one.name), ...sets.map(({ replicaset }) => replicaset)];
  if (names.length === 0) return;
  const what =
    instances.length > 0
      ? "the node still has instances"
      : "the node still hosts the primaries of replica sets";
  const reason = `${what} ${names.slice(0, REFUSAL_NAMES_MAX).join(", ")}; move them to other nodes first`;
  throw new AppError("change_refused", { what: `remove ${name}`, reason });
}
