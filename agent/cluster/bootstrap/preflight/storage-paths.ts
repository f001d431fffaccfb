import { dirname, join, resolve } from "node:path";

import { isSubpath } from "./is-subpath.ts";
import { probeDirectory } from "./check-directory.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { StoragePaths } from "#agent/ports/inventory.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { AppError } from "#shared/errors/app-error.ts";

const DIRECTORY_CHECK_TIMEOUT_MS = 5000;

const KINDS = ["persistent", "ephemeral", "bigstore"] as const;

/** Returns the request's storage paths, defaulting to the configured ones. Throws `config_error` if two are equal. */
export function storagePathsOf(
  deps: Pick<BootstrapDeps, "inventory">,
  request: BootstrapRequest,
): StoragePaths {
  const defaults = deps.inventory.paths();
  const persistent = request.paths.persistent ?? defaults.persistent;
  const paths: StoragePaths = {
    persistent,
    ephemeral: request.paths.ephemeral ?? defaults.ephemeral,
    bigstore: request.paths.bigstore ?? defaults.bigstore ?? defaultBigstore(request, persistent),
  };
  const taken = new Map<string, string>();
  for (const kind of KINDS) {
    const path = paths[kind];
    if (path === null) continue;
    const other = taken.get(resolve(path));
    if (other !== undefined) {
      const rule = `must differ from the ${other} path; use a separate directory for each`;
      throw new AppError("config_error", { field: `node.paths.${kind}_path`, rule });
    }
    taken.set(resolve(path), kind);
  }
  return paths;
}

/** Default flash storage path, which public scripts omit: beside the persistent one, as in Redis Enterprise. */
function defaultBigstore({ bigstore }: BootstrapRequest, persistent: string): string | null {
  return bigstore.enabled === true ? join(dirname(persistent), "flash") : null;
}

/**
 * Checks every storage directory. Resolves with the size in bytes of the bigstore's file system, or null if there is no
 * bigstore or the size is unknown. Rejects with `path_error`.
 */
export async function checkStoragePaths(
  deps: Pick<BootstrapDeps, "checkDirectory" | "clock" | "dataDir" | "inventory">,
  request: BootstrapRequest,
  paths: StoragePaths,
  signal: AbortSignal,
): Promise<number | null> {
  const sizes = new Map<string, number | null>();
  const named = { ...deps.inventory.paths(), ...request.paths };
  for (const kind of KINDS) {
    const path = paths[kind];
    if (path === null) continue;
    // A path that was neither configured nor requested cannot be a forgotten mount, so it may be created.
    const mayCreate = deps.dataDir === undefined || named[kind] === null || isSubpath(deps.dataDir, path);
    const late = (): never => {
      const cause = `the file system did not respond within ${DIRECTORY_CHECK_TIMEOUT_MS / 1000} s; check the mount`;
      throw new AppError("path_error", { path, cause, errno: "ETIMEDOUT" });
    };
    const probe = (deps.checkDirectory ?? probeDirectory)(path, { mayCreate });
    const { totalBytes } = await raceTimeout(deps.clock, DIRECTORY_CHECK_TIMEOUT_MS, probe, late, signal);
    sizes.set(kind, totalBytes);
  }
  return sizes.get("bigstore") ?? null;
}
