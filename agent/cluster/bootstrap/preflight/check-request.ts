import { memberRecordOf, type MemberRecordDeps } from "./build-member-record.ts";
import { storagePathsOf } from "./storage-paths.ts";
import { parseNodeAddress } from "#agent/cluster/bootstrap/discovery/parse-peer-address.ts";
import { requestError } from "#shared/cluster/bootstrap/validate-request.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { BootstrapAction } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";

/**
 * Validates a bootstrap request as far as possible without disk or network, so that one which cannot succeed never
 * begins an attempt. Throws `config_error` or `invalid_license`.
 */
export function checkRequest(
  deps: MemberRecordDeps,
  action: BootstrapAction,
  request: BootstrapRequest,
  host: { readonly member: boolean },
): void {
  const wrong = requestError(action, request, host);
  if (wrong !== null) throw wrong;
  for (const node of request.nodes) {
    try {
      parseNodeAddress(node, request.apiPort);
    } catch (error) {
      const rule = `${node} ${error instanceof Error ? error.message : "is not a valid address"}`;
      throw new AppError("config_error", { field: "cluster.nodes", rule });
    }
  }
  // Build the member record and storage paths only to throw if the request does not match this host.
  memberRecordOf(deps, request);
  storagePathsOf(deps, request);
}
