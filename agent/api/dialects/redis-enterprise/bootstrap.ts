import { Type } from "typebox";

import { enforceReview, needsReview, reviewOf } from "#agent/api/http/dry-run.ts";
import { disconnectSignal } from "#agent/api/http/client-disconnect.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { BOOTSTRAP_ACTIONS, isMember, type BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { requestedLoss } from "#shared/model/data-loss-warning.ts";

import { BOOTSTRAP_STATUS, BOOTSTRAP_START, defineRoutes } from "./route-access.ts";
import { LocalNodeInfo, toLocalNodeInfo } from "./host-facts.ts";
import { BootstrapBody } from "./bootstrap-schemas.ts";
import { BootstrapStatus, STATE_NAMES, toStatus, stateNameOf } from "./bootstrap-status.ts";
import { toBootstrapRequest } from "./bootstrap-request.ts";

/** Bootstrap paths from the Redis Enterprise docs: `/v1/boostrap` is in a table, `/bootstrap` in examples. */
export const BOOTSTRAP_PATHS = ["/v1/bootstrap", "/v1/boostrap", "/bootstrap"] as const;

export const BootstrapView = Type.Object({
  bootstrap_status: BootstrapStatus,
  local_node_info: Type.Optional(LocalNodeInfo),
});

/** `wait` is handled by the hook in agent/api/bootstrap-long-poll.ts. */
const WaitQuery = Type.Object({
  wait: Type.Optional(Type.String()),
  state: Type.Optional(Type.Enum([...STATE_NAMES])),
});

const START_DOCS = {
  create_cluster: [
    "createCluster",
    "Create a cluster",
    "Requires `cluster.name`, and the first administrator's `credentials.username` and `credentials.password`.",
  ],
  join_cluster: [
    "joinCluster",
    "Join a cluster",
    "Requires either a join token in `credentials.token`, or addresses in `cluster.nodes` and an administrator's `credentials`.",
  ],
  recover_cluster: [
    "recoverCluster",
    "Recover a cluster that has lost quorum",
    "Restores the registry (the cluster's state) from the best surviving copy, from the backup named by `recovery_filename`, or from the backup store in `recovery_store`.",
  ],
} as const;

/** Routes that report and start this host's bootstrap. */
export const bootstrapRoutes = defineRoutes("Bootstrap", (route, { commands, queries, clock }, app) => {
  const statusContext = () => ({
    now: clock.now(),
    leaderKnown: queries.status().leader !== null,
    steps: queries.bootstrap.steps,
  });
  const waitsFor = (state: BootstrapState): string => stateNameOf(state, statusContext());

  for (const path of BOOTSTRAP_PATHS) {
    const schema = { querystring: WaitQuery, response: { 200: BootstrapView } };
    route(`GET ${path}`, { dialect: "redis", gate: BOOTSTRAP_STATUS, waitsFor }, schema)
      .describe("getBootstrap", "Get the bootstrap status and this host's details")
      .about(
        "Set `wait` to a duration, such as `30s`, to block until the bootstrap leaves the state named by `state` (default: the current state).",
      )
      .handle(async ({ principal }) => {
        const { state, uid } = queries.bootstrap;
        // An anonymous caller, admitted before the host joined or by `bootstrap.open_status`, gets only the state.
        if (principal === null && isMember(state)) {
          return { bootstrap_status: { state: stateNameOf(state, statusContext()) } };
        }
        return {
          bootstrap_status: toStatus(state, statusContext()),
          local_node_info: toLocalNodeInfo(queries.agent, uid, queries.inventory.current()),
        };
      });

    for (const action of BOOTSTRAP_ACTIONS) {
      const [id, summary, needs] = START_DOCS[action];
      route(`POST ${path}/${action}`, BOOTSTRAP_START, { body: BootstrapBody })
        .describe(id, summary, { responses: { 200: { means: "Started; no body." } } })
        .about(
          `${needs} The work continues in the background: poll \`GET /v1/bootstrap\` until the state is \`completed\` or \`error\`.`,
        )
        .handle(async (request, reply) => {
          const desired = toBootstrapRequest(action, request.body);
          const review = reviewOf(request);
          if (needsReview(review)) {
            const found = await commands.validateBootstrap(action, desired, disconnectSignal(request));
            if (!found.ok)
              throw new AppError("change_refused", {
                what: "recover the cluster",
                reason: found.failure.details.message,
              });
            const losses = (found.recovery?.losses ?? []).map((text) => requestedLoss("data", text));
            enforceReview(review, { cluster: queries.registry.cluster, losses });
          }
          await commands.startBootstrap(action, desired);
          // Send no body: a client script treats any body, even `{}`, as an error.
          return reply.code(200).send();
        });
    }

    // Without these routes, a mistyped action would get a misleading "not in a cluster" error.
    for (const unknown of [`${path}/:action`, `${path}/validate/:action`]) {
      const config = { ...BOOTSTRAP_START, isErrorStub: true } as const;
      app.post<{ Params: { action: string } }>(unknown, { config }, async ({ params: { action } }) => {
        const what = `the bootstrap action ${action}`;
        throw new AppError(
          "not_found",
          { what },
          `${what} does not exist; valid actions: ${BOOTSTRAP_ACTIONS.join(", ")}`,
        );
      });
    }
  }
});
