import { AppError } from "#shared/errors/app-error.ts";
import type { ErrorKind } from "#shared/errors/kinds.ts";

/** This host cannot do something yet, for a reason that says nothing about the workload that it is for. */
export class HostDelay extends Error {}

const DELAYS: ReadonlySet<ErrorKind> = new Set([
  "quorum_lost",
  "index_not_reached",
  "outcome_unknown",
  "overloaded",
  "logins_unavailable",
  "peer_unreachable",
  "peer_timeout",
]);

export function isHostDelay(error: unknown): boolean {
  return error instanceof HostDelay || (error instanceof AppError && DELAYS.has(error.kind as ErrorKind));
}
