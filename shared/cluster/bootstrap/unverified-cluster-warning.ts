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
  return "nobody has proven that this is the cluster that was meant: the request had a client certificate and no trusted_ca";
}
