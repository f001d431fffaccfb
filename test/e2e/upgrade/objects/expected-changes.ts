// The lines of `changesBetween` that an upgrade may cause. One that a user can notice must also be in the changelog.

/** What the raise from the previous release's rules level rewrites. */
export const RAISE_CHANGES: readonly RegExp[] = [
  // The markers of older behavior go.
  /^removed record cluster (?:directWriteSets|implicitShards|openPortsUntil|predatesImageRetention):/,
  /^removed record (?:instances|elasticClusters) .* (?:hasNewDisks|stopsWithinDrain|inherited):/,
  // Explicit values take their place.
  /^added record (?:replicaSets|configVersions \S+ replicaSets) .* sharding: "shard"$/,
  /^added record elasticClusters .* desiredState (?:isExclusive: true|restart: "on-failure"|autoReplace: false)$/,
  /^changed record elasticClusters .* desiredState update: .* to .*"surge":false/,
  /^added record (?:settings \S*image_retention|settingsRevisions) ?/,
  /^added record (?:instances|elasticClusters) .* isIpv4Only: true$/,
  /^removed record (?:replicaSets|configVersions \S+ replicaSets) .* isSingleByChoice:/,
  /^added record (?:replicaSets|configVersions \S+ replicaSets) .* (?:growsTo: 3|promise: "fast")$/,
  // The database that was fast only by the former default becomes safe.
  /^added record replicaSets cache#\S+ promise: "safe"$/,
  // A port that an earlier version may have chosen becomes private.
  /^added record (?:replicaSets|configVersions \S+ replicaSets) .* isPortPrivate: true$/,
  // An instance's owner becomes a field.
  /^removed record instances .* metadata: \{(?:"elastic_node":"[\da-f-]+")?\}$/,
  /^added record instances .* owner:/,
  // Values are encrypted, and their clear text is erased. The facts have them decrypted.
  /^added record profiles .* owner:/,
  /^changed record loginKeys \S+ clearUntil:/,
  // A job's record of an instance's parameters is masked.
  /^changed record jobs #\d+ (?:size:|ops: .*"osparams":.* to .*"osparams":.*"\*{8}")/,
  // Hosts move into the tunnel.
  /^added record members .* (?:directUpTo|network)\b/,
  // A group from before the release history gets one.
  /^added record releases /,
];

/** The fields of a manifest that the raise gives an explicit value. A manifest that omits one resets it. */
export const EXPLICIT_FIELDS = ["exclusive", "restart", "auto_replace", "update.surge", "image_retention"];

/** What replacing the agents changes. */
export const RESTART_CHANGES: readonly RegExp[] = [
  // Hosts report their new version, and the cluster its new level.
  /^(?:added|changed) record (?:members .* (?:software_version|changedAt)|cluster changedAt):/,
  // Without systemd, an agent takes a restart for a stop, and hands its primaries over. PostgreSQL's guard then
  // starts the server again as a standby.
  /^changed record replicaSets .* master:/,
  /^changed port \S+ \S+: postgres in .*, socket \d+$/,
  // A new leader records what it knows of a group from 0.4.0.
  /^added record elasticClusters .* (?:draining: 0|hasSpares: false)$/,
  // The load balancer reloads for its new rules. That replaces its worker, and keeps its master and its sockets.
  /^(?:added|removed) process \d+: haproxy in host-\d\/balancers\/host$/,
  // The lease watchdog restarts, on the same ports.
  /^changed port .*\/watchdog, socket \d+$/,
];

/** Returns the lines that no pattern matches. */
export function except(lines: readonly string[], ...patterns: readonly RegExp[]): string[] {
  return lines.filter((line) => !patterns.some((pattern) => pattern.test(line)));
}
