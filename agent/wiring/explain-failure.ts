import { StoreDamaged, WriteFailed } from "#agent/ports/cluster-stores.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";

const USER_PERMISSION_HINT =
  "run as the user muster or as root, or change --data-dir, --api-listen and --mesh-listen";
/** Hint for permission errors: the agent's systemd unit can forbid more than its user's permissions do. */
const SERVICE_PERMISSION_HINT = "`muster config check` lists the permissions that the service needs";
/** LevelDB and libp2p pass a system error on only in their messages. */
const QUOTED_PERMISSION_ERROR = /\b(?:EACCES|EPERM|EROFS)\b/;

/**
 * Returns a one-sentence explanation of an error that an operator can fix, or null for a bug, which needs a stack
 * trace. Follows the cause chain, since libraries wrap system errors. `asService` means that a service manager started
 * the agent.
 */
export function explainFailure(error: unknown, { asService = false } = {}): string | null {
  for (let cause = error, depth = 0; cause instanceof Error && depth < 5; cause = cause.cause, depth += 1) {
    if (isKind(cause, "path_error") && ["EACCES", "EPERM"].includes(cause.facts.errno ?? ""))
      return notPermitted(cause.facts.path, asService);
    if (cause instanceof AppError || cause instanceof StoreDamaged)
      return withHint(cause.message, asService && QUOTED_PERMISSION_ERROR.test(cause.message));
    if (cause instanceof WriteFailed) {
      const text = `the registry store cannot be written (${cause.message}); free up space or fix the disk, then start the agent again`;
      return withHint(text, asService && QUOTED_PERMISSION_ERROR.test(cause.message));
    }
    const explanation = explainSystemError(cause, asService);
    if (explanation !== null) return explanation;
    if (cause instanceof AggregateError) {
      const first = cause.errors
        .map((one) => explainFailure(one, { asService }))
        .find((sentence) => sentence !== null);
      if (first !== undefined) return first;
    }
  }
  return null;
}

function notPermitted(where: string, asService: boolean): string {
  return `${where}: permission denied; ${asService ? SERVICE_PERMISSION_HINT : USER_PERMISSION_HINT}`;
}

function withHint(text: string, mayBeDueToUnit: boolean): string {
  return mayBeDueToUnit ? `${text}; ${SERVICE_PERMISSION_HINT}` : text;
}

function explainSystemError(
  error: NodeJS.ErrnoException & { address?: string; port?: number },
  asService: boolean,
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
      return notPermitted(where, asService);
    case "ENOENT":
      return `${where}: no such file or directory`;
    case "EROFS":
      return withHint(`${where}: the file system is read-only`, asService);
    case "ENOSPC":
      return `${where}: no space left on the device`;
    default:
      return null;
  }
}
