import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import { disconnectSignal } from "#agent/api/http/client-disconnect.ts";
import { sendError, type WireError } from "#agent/api/http/route-helpers.ts";
import { isBootstrapError, toFailure } from "#shared/cluster/bootstrap/error-codes.ts";
import { BOOTSTRAP_ACTIONS, type BootstrapFailure } from "#shared/cluster/bootstrap/state-machine.ts";
import type { CopyInfo, RecoveryPlan } from "#shared/cluster/bootstrap/recovery-planning.ts";
import type { RecoveryCopy, RecoveryOutline } from "#shared/contract/bootstrap.ts";
import type { AppError } from "#shared/errors/app-error.ts";
import { isoSeconds } from "#shared/lib/time.ts";

import { BOOTSTRAP_PATHS } from "./bootstrap.ts";
import type { RedisDeps } from "./deps.ts";
import { toRedisError } from "./errors.ts";
import { BOOTSTRAP_START } from "./route-access.ts";
import { BootstrapBody } from "./bootstrap-schemas.ts";
import { toError } from "./bootstrap-status.ts";
import { toBootstrapRequest } from "./bootstrap-request.ts";

/**
 * `POST /v1/bootstrap/validate/{action}` runs the action's checks without changes. Returns 200 (with the plan for a
 * recovery, otherwise empty), 406 with the status of a failed bootstrap, or 409 if the action could not start.
 */
export const validateRoutes: FastifyPluginAsyncTypebox<RedisDeps> = async (app, { commands }) => {
  // Report a malformed request like any other validation failure.
  app.setErrorHandler((error, request, reply) => sendError(request, reply, toValidationError, error));
  for (const path of BOOTSTRAP_PATHS) {
    for (const action of BOOTSTRAP_ACTIONS) {
      const config = { dialect: "redis", gate: BOOTSTRAP_START } as const;
      const url = `${path}/validate/${action}`;
      app.post(url, { schema: { body: BootstrapBody }, config }, async (request, reply) => {
        const desired = toBootstrapRequest(action, request.body);
        const found = await commands.validateBootstrap(action, desired, disconnectSignal(request));
        if (!found.ok) return reply.code(NOT_ACCEPTABLE).send(failureBody(found.failure));
        return found.recovery === undefined ? reply.send() : reply.send(toPlan(found.recovery));
      });
    }
  }
};

const NOT_ACCEPTABLE = 406;

/** Builds the body that `GET /v1/bootstrap` would return after this failure, plus a top-level error code. */
function failureBody(failure: BootstrapFailure) {
  const { error_code, error_details } = toError(failure);
  return {
    error_code,
    description: failure.details.message,
    error_details,
    bootstrap_status: { state: "error", error_code, error_details },
  };
}

function toValidationError(error: AppError): WireError {
  const { kind } = error;
  const found = kind !== "internal_error" && (kind === "bad_request" || isBootstrapError(kind));
  return found ? { status: NOT_ACCEPTABLE, body: failureBody(toFailure(error)) } : toRedisError(error);
}

function toPlan(plan: RecoveryPlan): RecoveryOutline {
  const { candidates, chosen, incarnation, uid, rejoin, unreachable, losses } = plan;
  return {
    candidates: candidates.map(toCopy),
    chosen: toCopy(chosen),
    incarnation,
    uid,
    rejoin: [...rejoin],
    unreachable: [...unreachable],
    losses: [...losses],
  };
}

function toCopy(copy: CopyInfo): RecoveryCopy {
  const { source, where, clusterId, clusterName, incarnation, term, index, at, ageMs } = copy;
  return {
    source,
    where,
    cluster_id: clusterId,
    cluster_name: clusterName,
    incarnation,
    term,
    index,
    time: isoSeconds(at),
    age_ms: ageMs === null ? null : Math.ceil(ageMs),
  };
}
