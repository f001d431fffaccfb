import type { JoinCredentials } from "./request-types.ts";
import type { BootstrapAction } from "./state-machine.ts";

/**
 * Returns a warning if these credentials leave the cluster unauthenticated, otherwise null. Passwords and tokens
 * authenticate both sides; with a client certificate, the cluster is verified only if `trustedCa` is given.
 */
export function unverifiedClusterWarning(
  action: BootstrapAction,
  { clientCert = "", trustedCa = "" }: JoinCredentials,
): string | null {
  if (action !== "join_cluster" || clientCert === "" || trustedCa !== "") return null;
  return "the cluster's identity was not verified: the join request had a client certificate but no trusted_ca";
}
