/** The alerts of `vshard.storage.info()` and `vshard.router.info()` in vshard 0.1.42. */
const CODES = new Set([
  "HIGH_REPLICATION_LAG",
  "INVALID_CFG",
  "INVALID_REBALANCING",
  "LOW_REDUNDANCY",
  "MISSING_MASTER",
  "OUT_OF_SYNC",
  "SUBOPTIMAL_REPLICA",
  "UNKNOWN_BUCKETS",
  "UNREACHABLE_MASTER",
  "UNREACHABLE_REPLICA",
  "UNREACHABLE_REPLICASET",
]);

/** Maps an alert's code into a fixed set, so that a workload cannot create any number of metric series or issues. */
export function knownAlertCode(code: string): string {
  return CODES.has(code) ? code : "OTHER";
}
