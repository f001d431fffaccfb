import { AttemptFailed } from "#agent/cluster/bootstrap/attempt/failure.ts";
import { isRedisEnterpriseVersion } from "#shared/lib/compare-versions.ts";
import { isTooOld, OLDEST_PEER_VERSION, UPGRADE_STEP } from "#shared/lib/oldest-peer.ts";

// The join protocol does not send a joining host the sponsor's version. The host therefore always requires one of all
// members, so that an older cluster refuses it before it commits a member that could never connect.

/** Returns the version to require of a cluster's members, given the one that the request asks for. */
export function requiredVersionOf(requested: string | undefined): string {
  const isLenient = requested === undefined || isRedisEnterpriseVersion(requested) || isTooOld(requested);
  return isLenient ? OLDEST_PEER_VERSION : requested;
}

/** Rewords a sponsor's refusal if its cluster is too old for this agent. Returns any other error as it is. */
export function withUpgradeStep(error: unknown): unknown {
  if (!(error instanceof AttemptFailed)) return error;
  const { code, details } = error.failure;
  const { setting, actual } = details;
  if (setting !== "required_version" || typeof actual !== "string" || !isTooOld(actual)) return error;
  const message = `a member of the cluster runs muster ${actual}, which is too old for this host; ${UPGRADE_STEP}`;
  return new AttemptFailed({ code, details: { ...details, message } });
}
