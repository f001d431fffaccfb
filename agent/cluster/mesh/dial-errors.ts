import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Matches libp2p's Noise error for a remote key that differs from the dialed peer id. */
const OTHER_KEY = /does not match expected remote identity key/;

export function peerUnreachableError(peer: MemberId, error: unknown): AppError<"peer_unreachable"> {
  // If several addresses failed, reaching the wrong agent is the most informative cause.
  const causes: unknown[] = error instanceof AggregateError ? error.errors : [error];
  const reasons = causes.map(describeDialError);
  const reason = reasons.find((one) => one === WRONG_PEER) ?? reasons.find((one) => one !== null);
  return reason === undefined || reason === null
    ? new AppError("peer_unreachable", { peer })
    : new AppError("peer_unreachable", { peer }, `${peer} cannot be reached: ${reason}`);
}

const WRONG_PEER = "a different agent is listening at that address";

function describeDialError(error: unknown): string | null {
  if (!(error instanceof Error)) return null;
  if (OTHER_KEY.test(error.message)) return WRONG_PEER;
  if (errorCode(error) === "ECONNREFUSED") return "the connection was refused";
  return isTimeout(error) ? "the connection timed out" : null;
}

export function isTimeout(error: unknown): boolean {
  return error instanceof Error && /^(Abort|Timeout)Error$/.test(error.name);
}
