import { type Microversion, isAtLeast } from "#agent/api/openstack/microversions.ts";
import { type EpochMs, isoMilliseconds } from "#shared/lib/time.ts";
import type { ServiceClusterView } from "#shared/services/cluster-views.ts";

import { REPLICATION_SINCE } from "./microversions.ts";

/** Cluster fields in list, enable and disable responses. */
export interface ClusterSummary {
  readonly name: string;
  readonly binary: string;
  readonly state: "up" | "down";
  readonly status: "enabled" | "disabled";
  /** Since microversion 3.26. */
  readonly replication_status?: string | null;
}

export interface ClusterDetail extends ClusterSummary {
  readonly num_hosts: number;
  readonly num_down_hosts: number;
  readonly last_heartbeat: string;
  readonly created_at: string;
  readonly updated_at: string;
  readonly disabled_reason: string | null;
  /** Since microversion 3.26. */
  readonly frozen?: boolean;
  readonly active_backend_id?: string | null;
}

export function toSummary(cluster: ServiceClusterView, version: Microversion): ClusterSummary {
  const { name, binary, state, disabled, replicationStatus } = cluster;
  return {
    name,
    binary,
    state,
    status: disabled ? "disabled" : "enabled",
    ...(isAtLeast(version, REPLICATION_SINCE) ? { replication_status: replicationStatus } : {}),
  };
}

export function toDetail(cluster: ServiceClusterView, version: Microversion): ClusterDetail {
  const { frozen, activeBackendId } = cluster;
  return {
    ...toSummary(cluster, version),
    num_hosts: cluster.numHosts,
    num_down_hosts: cluster.numDownHosts,
    last_heartbeat: toTime(cluster.lastHeartbeat),
    created_at: toTime(cluster.createdAt),
    updated_at: toTime(cluster.updatedAt),
    disabled_reason: cluster.disabledReason,
    ...(isAtLeast(version, REPLICATION_SINCE) ? { frozen, active_backend_id: activeBackendId } : {}),
  };
}

/** Formats UTC with microseconds and no zone, like Python. Null becomes an empty string. */
export function toTime(at: EpochMs | null): string {
  return at === null ? "" : `${isoMilliseconds(at).slice(0, -1)}000`;
}
