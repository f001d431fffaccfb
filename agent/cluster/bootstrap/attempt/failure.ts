import { randomUUID } from "node:crypto";

import type { Log } from "#agent/ports/log.ts";
import { toFailure } from "#shared/cluster/bootstrap/error-codes.ts";
import type { BootstrapFailure, BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** Error carrying a failure already in bootstrap API form, such as another agent's refusal or a stopped attempt. */
export class AttemptFailed extends Error {
  override readonly name = "AttemptFailed";
  readonly failure: BootstrapFailure;

  constructor(failure: BootstrapFailure) {
    super(failure.details.message);
    this.failure = failure;
  }
}

/** Converts an error to a bootstrap failure, logging an unexpected one under an incident id. */
export function failureOf(error: unknown, log: Log): BootstrapFailure {
  if (error instanceof AttemptFailed) return error.failure;
  if (error instanceof AppError) return toFailure(error);
  const incident = randomUUID();
  log.error({ incident, err: error }, "bootstrap failed unexpectedly");
  return toFailure(new AppError("internal_error", { incident }));
}

/**
 * Adds an incident id to each internal error in the state, so that operators can find it in the log. An attempt
 * interrupted by a restart has no id yet.
 */
export function withIncident(state: BootstrapState, log: Log): BootstrapState {
  if (state.name === "error") return { ...state, failure: ensureIncidentId(state.failure, log) };
  if (state.name !== "completed" || state.recovery === undefined) return state;
  return {
    ...state,
    recovery: { ...state.recovery, failure: ensureIncidentId(state.recovery.failure, log) },
  };
}

function ensureIncidentId(failure: BootstrapFailure, log: Log): BootstrapFailure {
  const { code, details } = failure;
  if (code !== "internal_error" || "incident" in details) return failure;
  const incident = randomUUID();
  log.error({ incident, reason: details.message }, "the bootstrap ended with an internal error");
  return { code, details: { ...details, incident } };
}
