import type { Static } from "typebox";

import { described, Flag, Text } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { durationMs } from "#shared/lib/duration.ts";
import { Health } from "#shared/contract/native-api.ts";
import type { NativeRoutes } from "#shared/contract/native-routes.ts";

import { PROBE, defineRoutes } from "./route-access.ts";

/** Liveness and readiness probes. */
export const healthRoutes = defineRoutes("Agent", (route, { queries }) => {
  route("GET /health/live", PROBE)
    .describe("checkLive", "Check that the agent process is alive")
    .handle(async () => ({ status: "live" as const, reason: null }));

  route("GET /health/ready", PROBE)
    .describe("checkReady", "Check that this agent is ready for requests", {
      query: {
        writes: described(Flag, "Report ready only if the cluster can accept writes through this agent."),
        max_age: described(
          Text,
          "Report ready only if this agent's copy of the registry is no older than this duration, such as `10s`.",
        ),
      },
      responses: { 503: { means: "Not ready; `reason` explains why.", body: Health } },
    })
    .handle(async ({ query }, reply) => {
      const reason = notReadyReason(queries) ?? unmetRequirement(queries, query);
      if (reason === null) return { status: "ready" as const, reason };
      return reply.code(503).header("retry-after", "1").send({ status: "not_ready", reason });
    });
});

function unmetRequirement(
  queries: Queries,
  { writes = false, max_age }: Static<NativeRoutes["GET /health/ready"]["querystring"]>,
): string | null {
  const maxMs = max_age === undefined ? Infinity : durationMs(max_age);
  if (maxMs === null) {
    throw new AppError("bad_request", {
      field: "max_age",
      rule: "must be a duration such as 500ms, 10s or 1m",
    });
  }
  if (!writes && maxMs === Infinity) return null;
  if (queries.bootstrap.state.name !== "completed") return "this host is not in a cluster";
  const { quorum, diskFull, ageMs } = queries.status();
  if (writes && !quorum) return "writes are refused: a quorum of voters cannot be reached";
  if (writes && diskFull !== undefined) return "writes are refused: the disk is full";
  if (ageMs !== null && ageMs > maxMs)
    return `this agent's copy of the registry is ${Math.round(ageMs / 1000)} s old`;
  return null;
}

/**
 * Returns why the agent is not ready, or null. An agent awaiting bootstrap is ready. A member is ready once its
 * registry has caught up with a leader at least once.
 */
function notReadyReason(queries: Queries): string | null {
  const { state } = queries.bootstrap;
  const { halted, ageMs } = queries.status();
  if (halted !== null) return halted;
  if (state.name === "initiated" || state.name === "running") return "the bootstrap is in progress";
  if (state.name !== "completed") return null;
  if (queries.registry.cluster === null || ageMs === null)
    return "this agent's copy of the registry has not caught up yet";
  return null;
}
