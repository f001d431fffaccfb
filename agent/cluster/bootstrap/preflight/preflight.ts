import { memberRecordOf } from "./build-member-record.ts";
import { checkStoragePaths, storagePathsOf } from "./storage-paths.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import type { StoragePaths } from "#agent/ports/inventory.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { NewMember } from "#shared/registry/records/member.ts";

export interface Preflight {
  readonly member: NewMember;
  /** Storage paths from the request. If empty, the configured paths apply and follow configuration changes. */
  readonly chosen: { readonly paths?: StoragePaths };
}

/**
 * Checks that this host can carry out the bootstrap request. Rejects with `config_error` or `path_error`. Its only side
 * effect, skipped in a dry run, is creating storage directories under the agent's data directory.
 */
export async function preflight(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<Preflight> {
  const member = memberRecordOf(deps, request);
  const paths = storagePathsOf(deps, request);
  const flashBytes = await checkStoragePaths(deps, request, paths, signal);
  if (deps.inventory.current().live.clock.synchronized === false) {
    deps.log.warn({}, "this host's clock is not synchronised; run chrony or another NTP client");
  }
  return {
    member: flashBytes === null ? member : { ...member, flash_bytes: flashBytes },
    chosen: Object.keys(request.paths).length === 0 && request.bigstore.enabled !== true ? {} : { paths },
  };
}
