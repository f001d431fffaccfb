import { createCluster } from "./create-cluster.ts";
import { joinCluster } from "./join-cluster.ts";
import { recoverCluster } from "./recover-cluster.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { withRetries } from "#agent/cluster/bootstrap/attempt/retry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { BootstrapAction } from "#shared/cluster/bootstrap/state-machine.ts";

/** Runs a bootstrap action with the retries that the request allows. */
export async function runAction(
  deps: BootstrapDeps,
  action: BootstrapAction,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  switch (action) {
    case "create_cluster":
      return withRetries(deps, request, signal, () => createCluster(deps, request, signal));
    case "join_cluster":
      return joinCluster(deps, request, signal);
    case "recover_cluster":
      return withRetries(deps, request, signal, () => recoverCluster(deps, request, signal));
  }
}
