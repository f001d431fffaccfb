import { Type } from "typebox";

import { each, Integer, object, returns, Text } from "#agent/api/openapi/operation.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { TOKEN_TTL_MS_DEFAULT } from "#shared/lib/limits.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";

import { queryFlag } from "./url-query-params.ts";
import { ADD_NODE, WRITE_CLUSTER } from "./route-access.ts";
import { requireNode, nodeNameIn } from "./name-lookup.ts";
import { parseOpcodeParams } from "./opcode-param-validation.ts";
import { defineRoutes } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { bodyOf, flagParam, Reference, returnsJob } from "./operation-docs.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";

/** Routes that add and remove nodes. Ganeti itself offers this only on the command line. */
export const nodeMembershipRoutes = defineRoutes("Nodes", (route, { queries, commands, jobs }) => {
  // With a join token, this host joins that token's cluster. Without one, it issues a token.
  route("POST /2/nodes", ADD_NODE)
    .describe("addNode", "Create a join token, or pass `token` to join this host to a cluster")
    .with(
      returns(Type.Union([object({ ...each("id token", Text), expires_at_ms: Integer }), Reference]), {
        body: bodyOf("OP_NODE_ADD"),
      }),
    )
    .handle(async (request) => {
      const { token, note = "", ttl_s } = parseOpcodeParams("OP_NODE_ADD", request.body, {});
      if (token === undefined) {
        const ttlMs = ttl_s === undefined ? TOKEN_TTL_MS_DEFAULT : Number(ttl_s) * 1000;
        const created = await commands.createToken({ ttlMs, note: note as string }, writeContext(request));
        return { id: created.id, token: created.token, expires_at_ms: created.expiresAt };
      }
      await commands.startBootstrap("join_cluster", {
        nodes: [],
        apiPort: API_PORT,
        credentials: { username: "", password: "", token: token as string },
        identity: { externalAddrs: [] },
        limits: {},
        paths: {},
        bigstore: {},
        rackAware: false,
        policy: {},
        dnsSuffixes: [],
        maxRetries: 0,
        retryTimeS: 0,
      });
      const { name } = queries.agent;
      return { id: name, name, uri: `/2/nodes/${name}` };
    });

  route("DELETE /2/nodes/:node", WRITE_CLUSTER)
    .describe("removeNode", "Remove a node permanently")
    .with(
      returnsJob({ query: { force: flagParam("remove the node even if it is online or has instances.") } }),
    )
    .handle(async (request) => {
      const { peer, name } = requireNode(queries, nodeNameIn(request));
      const force = queryFlag(request, "force");
      const { instances } = instancesOn(queries.registry, peer);
      if (instances.length > 0 && !force) {
        const names = instances.slice(0, REFUSAL_NAMES_MAX).map((instance) => instance.name);
        const reason = `the node still has instances (${names.join(", ")}); evacuate it first`;
        throw new AppError("change_refused", { what: `remove ${name}`, reason });
      }
      // The idempotency key goes to the job, not the member removal, so that a retry finds the job.
      const { key: _key, ...context } = writeContext(request);
      if (!queryFlag(request, "dry-run")) await commands.removeMember(peer, { ...context, force });
      return submit(jobs, request, { name: "OP_NODE_REMOVE", params: { node_name: name }, result: null });
    });
});

/** Default port, unused in practice: a join token's addresses include their ports. */
const API_PORT = 9443;
