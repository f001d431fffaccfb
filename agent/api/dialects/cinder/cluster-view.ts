import { type Static, Type } from "typebox";

import { described, each, Flag, Integer, object, orNull, Text } from "#agent/api/openapi/operation.ts";
import { type Microversion, isAtLeast } from "#agent/api/openstack/microversions.ts";
import { type EpochMs, isoMilliseconds } from "#shared/lib/time.ts";
import type { ServiceClusterView } from "#shared/services/service-cluster-views.ts";

import { REPLICATION_SINCE } from "./microversions.ts";

export const State = Type.Enum(["up", "down"]);
export const Status = Type.Enum(["enabled", "disabled"]);
const Time = described(Text, "UTC time without a zone suffix; empty if never set.");
const SUMMARY = { ...each("name binary", Text), state: State, status: Status };
const REPLICATION = { replication_status: described(orNull(Text), "Since 3.26.") };
export const BACKEND = { ...REPLICATION, frozen: Flag, active_backend_id: orNull(Text) };

export const ClusterSummary = object(SUMMARY, REPLICATION);
export const ChangedCluster = object({ ...SUMMARY, disabled_reason: orNull(Text) }, REPLICATION);
export const ClusterDetail = object(
  {
    ...SUMMARY,
    ...each("num_hosts num_down_hosts", Integer),
    ...each("last_heartbeat created_at updated_at", Time),
    disabled_reason: orNull(Text),
  },
  BACKEND,
);

export function toSummary(cluster: ServiceClusterView, version: Microversion): Static<typeof ClusterSummary> {
  const { name, binary, state, disabled, replicationStatus } = cluster;
  return {
    name,
    binary,
    state,
    status: disabled ? "disabled" : "enabled",
    ...(isAtLeast(version, REPLICATION_SINCE) ? { replication_status: replicationStatus } : {}),
  };
}

export function toDetail(cluster: ServiceClusterView, version: Microversion): Static<typeof ClusterDetail> {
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
