interface ExpectedChange {
  /** The last release whose upgrade makes the change. Absent if every restart of an agent does. */
  readonly until?: string;
  /** Matches the lines of `changesBetween`. */
  readonly pattern: RegExp;
}

/** What an upgrade may change. A change that a user can notice must also be in docs/reference/VERSIONS.md. */
export const EXPECTED_CHANGES: readonly ExpectedChange[] = [
  // Hosts report their new version, and the cluster its new level.
  { pattern: /^(?:added|changed) record (?:members .* (?:software_version|changedAt)|cluster changedAt):/ },
  // An agent that stops hands its primaries over.
  { pattern: /^changed record replicaSets .* master:/ },
  // The lease watchdog restarts, on the same ports.
  { pattern: /^changed port .*\/watchdog, socket \d+$/ },
  // So does the database proxy of these releases, which cannot hand its sockets over.
  { until: "0.5.0", pattern: /^changed port .*\/forwarder, socket \d+$/ },
  // One HAProxy takes over from the others, on the same ports.
  {
    until: "0.5.0",
    pattern: /^(?:added process \d+: haproxy in \S+\/host|removed process \d+: haproxy in \S+)$/,
  },
  { until: "0.5.0", pattern: /^changed port .* to haproxy in \S+\/balancers\/host, socket \d+$/ },
  // A site's requests no longer pass through its address.
  { until: "0.5.0", pattern: /^removed port tcp \S+: haproxy in \S+\/balancers\/address-\d+, socket \d+$/ },
  // The registry records until when new workloads listened on all addresses.
  { until: "0.5.0", pattern: /^added record cluster openPortsUntil:/ },
  // The registry records that old image versions stay, until an operator decides otherwise.
  { until: "0.5.0", pattern: /^added record cluster predatesImageRetention:/ },
  // The watchdog renews leases without agents, over UDP on the mesh's port.
  { until: "0.4.0", pattern: /^added port udp .*\/watchdog,/ },
  // A dedicated router, which these releases failed to start, accepts connections.
  { until: "0.4.0", pattern: /^added port tcp \S+: tarantool in host-1\/router,/ },
  // The registry records which replica sets were shards, and what the reconciler knows of a group.
  { until: "0.4.0", pattern: /^added record cluster implicitShards:/ },
  { until: "0.4.0", pattern: /^added record elasticClusters .* (?:desiredState \w+|draining|hasSpares):/ },
  // A `safe` Redis keeps accepting direct writes.
  { until: "0.3.0", pattern: /^added record cluster directWriteSets:/ },
  // The databases that the cluster has placed are listed as service groups, under their UUIDs.
  { until: "0.3.0", pattern: /^added record serviceClusters [\da-f-]{36}#/ },
  // The cluster gets a CA, and its replica sets get numbers.
  { until: "0.2.0", pattern: /^added record (?:cluster authority|replicaSets .* uid):/ },
  // Agents open the ports on which clients discover a database's primary.
  { until: "0.2.0", pattern: /^added port tcp \S+:(?:26379|8001|8008): agent / },
  // Database logins are encrypted.
  { until: "0.1.0", pattern: /^(?:added record loginKeys|changed record nodes .* user:) / },
  // The agents are listed as a service group.
  { until: "0.1.0", pattern: /^added record serviceClusters test\.cluster#/ },
];
