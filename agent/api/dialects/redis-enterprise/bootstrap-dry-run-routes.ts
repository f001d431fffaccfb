import { disconnectSignal } from "#agent/api/http/client-disconnect.ts";
import { sendError, type WireError } from "#agent/api/http/error-responses.ts";
import { type OperationDetails, returns } from "#agent/api/openapi/operation.ts";
import { isBootstrapError, toFailure } from "#shared/cluster/bootstrap/error-codes.ts";
import { BOOTSTRAP_ACTIONS, type BootstrapFailure } from "#shared/cluster/bootstrap/state-machine.ts";
import type { CopyInfo, RecoveryPlan } from "#shared/cluster/bootstrap/recovery-planning.ts";
import { type RecoveryCopy, RecoveryOutline } from "#shared/contract/bootstrap.ts";
import type { AppError } from "#shared/errors/app-error.ts";
import { isoSeconds } from "#shared/lib/time.ts";

import { BOOTSTRAP_PATHS } from "./bootstrap.ts";
import { NOT_ACCEPTABLE, toRedisError, ErrorBody } from "./errors.ts";
import { BOOTSTRAP_START, defineRoutes } from "./route-access.ts";
import { BootstrapBody } from "./bootstrap-schemas.ts";
import { toError } from "./bootstrap-status.ts";
import { toBootstrapRequest } from "./bootstrap-request.ts";

const WOULD_FAIL = { 406: { means: "The action would fail.", body: ErrorBody } };
const VALIDATED: OperationDetails = {
  responses: { 200: { means: "The action would succeed; no body." }, ...WOULD_FAIL },
};
const VALIDATION_DOCS = {
  create_cluster: ["validateCreate", "Dry-run creating a cluster", VALIDATED],
  join_cluster: ["validateJoin", "Dry-run joining a cluster", VALIDATED],
  recover_cluster: [
    "validateRecover",
    "Dry-run a recovery and report what would be lost",
    returns(RecoveryOutline, { responses: WOULD_FAIL }),
  ],
} as const;

/**
 * `POST /v1/bootstrap/validate/{action}` runs the action's checks without changes. Returns 200 (with the plan for a
 * recovery, otherwise empty), 406 with the status of a failed bootstrap, or 409 if the action could not start.
 */
export const validateRoutes = defineRoutes("Bootstrap", (route, { commands }, app) => {
  // Report a malformed request like any other validation failure.
  app.setErrorHandler((error, request, reply) => sendError(request, reply, toValidationError, error));
  for (const path of BOOTSTRAP_PATHS) {
    for (const action of BOOTSTRAP_ACTIONS) {
      const [id, summary, details] = VALIDATION_DOCS[action];
      route(`POST ${path}/validate/${action}`, BOOTSTRAP_START, { body: BootstrapBody })
        .describe(id, summary, details)
        .handle(async (request, reply) => {
          const desired = toBootstrapRequest(action, request.body);
          const found = await commands.validateBootstrap(action, desired, disconnectSignal(request));
          if (!found.ok) return reply.code(NOT_ACCEPTABLE).send(failureBody(found.failure));
          return found.recovery === undefined ? reply.send() : reply.send(toPlan(found.recovery));
        });
    }
  }
});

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
    ...(plan.warnings && { warnings: [...plan.warnings] }),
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
