import { StoreDamaged, WriteFailed } from "#agent/ports/cluster-stores.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";

const NOT_PERMITTED =
  "permission denied; run as the user muster or as root, or change --data-dir, --api-listen and --mesh-listen";
/** Hint for permission errors: the agent's systemd unit can forbid more than its user's permissions do. */
const SERVICE_PERMISSION_HINT = "`muster config check` lists the permissions that the service needs";

/**
 * Returns a one-sentence explanation of an error that an operator can fix, or null for a bug, which needs a stack
 * trace. Follows the cause chain, since libraries wrap system errors. `asService` means that a service manager started
 * the agent.
 */
export function explainFailure(error: unknown, { asService = false } = {}): string | null {
  const explanation = explain(error);
  if (explanation === null || !asService) return explanation;
  if (explanation.endsWith(NOT_PERMITTED))
    return explanation.replace(NOT_PERMITTED, `permission denied; ${SERVICE_PERMISSION_HINT}`);
  return /\b(?:EACCES|EPERM|EROFS)\b|read-only$/.test(explanation)
    ? `${explanation}; ${SERVICE_PERMISSION_HINT}`
    : explanation;
}

function explain(error: unknown): string | null {
  for (let cause = error, depth = 0; cause instanceof Error && depth < 5; cause = cause.cause, depth += 1) {
    if (isKind(cause, "path_error") && /^(?:EACCES|EPERM)\b/.test(cause.facts.cause)) {
      return `${cause.facts.path}: ${NOT_PERMITTED}`;
    }
    if (cause instanceof AppError || cause instanceof StoreDamaged) return cause.message;
    if (cause instanceof WriteFailed) {
      return `the registry store cannot be written (${cause.message}); free up space or fix the disk, then start the agent again`;
    }
    const explanation = explainSystemError(cause);
    if (explanation !== null) return explanation;
    if (cause instanceof AggregateError) {
      const first = cause.errors.map(explain).find((sentence) => sentence !== null);
      if (first !== undefined) return first;
    }
  }
  return null;
}

function explainSystemError(
  error: NodeJS.ErrnoException & { address?: string; port?: number },
): string | null {
  const where =
    error.port === undefined || error.port < 0
      ? (error.address ?? error.path)
      : `${error.address}:${error.port}`;
  if (where === undefined) return null;
  switch (error.code ?? "") {
    case "EADDRINUSE":
      return `${where} is in use by another process; choose a different address with --api-listen or --mesh-listen`;
    case "EADDRNOTAVAIL":
      return `${where} is not an address of this host; check --api-listen and --mesh-listen`;
    case "EACCES":
    case "EPERM":
      return `${where}: ${NOT_PERMITTED}`;
    case "ENOENT":
      return `${where}: no such file or directory`;
    case "EROFS":
      return `${where}: the file system is read-only`;
    case "ENOSPC":
      return `${where}: no space left on the device`;
    default:
      return null;
  }
}
