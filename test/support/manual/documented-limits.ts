import {
  REGISTRY_FULL_BYTES,
  EVENT_STREAMS_MAX,
  HTTP_BODY_BYTES_MAX,
  HTTP_CONNECTIONS_MAX,
  INDEX_WAITERS_MAX,
} from "#shared/lib/limits.ts";
import { SERVICES_PER_HOST_MAX } from "#shared/model/service-reports.ts";
import {
  INSTANCES_MAX,
  SCALING_GROUP_NODES_MAX,
  SCALING_GROUPS_MAX,
  ENGINES_PER_HOST_MAX,
  GROUPS_MAX,
  JOBS_LIVE_MAX,
  MEMBERS_MAX,
  NODES_MAX,
  REPLICA_SET_NODES_MAX,
  SERVICE_CLUSTERS_MAX,
  TOKENS_MAX,
  USERS_MAX,
  ZONES_MAX,
} from "#shared/registry/limits.ts";
import { ENVIRONMENT_BYTES_MAX, ENVIRONMENT_VARIABLES_MAX } from "#shared/model/instance-environment.ts";
import { INSTANCES_PER_HOST_MAX } from "#shared/model/instance-reports.ts";
import { TASKS_MAX } from "#shared/model/tasks.ts";
import { ADDRESS_PORTS } from "#shared/registry/records/address.ts";

const MIB = 1024 * 1024;

/** The table of limits in docs/reference/LIMITS.md. test/sim/scale/limits.test.ts needs a case for each row. */
export const DOCUMENTED_LIMITS = [
  ["Members", MEMBERS_MAX],
  ["Registered database nodes", NODES_MAX],
  ["Replicas per replica set (Tarantool's limit)", REPLICA_SET_NODES_MAX],
  ["Databases declared per host", ENGINES_PER_HOST_MAX],
  ["Services declared per host", SERVICES_PER_HOST_MAX],
  ["Service groups", SERVICE_CLUSTERS_MAX],
  ["Scaling groups", SCALING_GROUPS_MAX],
  ["Instances per scaling group", SCALING_GROUP_NODES_MAX],
  ["Instances per host", INSTANCES_PER_HOST_MAX],
  ["Instances", INSTANCES_MAX],
  ["Variables per instance", ENVIRONMENT_VARIABLES_MAX],
  ["Size of an instance's variables and secrets", ENVIRONMENT_BYTES_MAX / 1024, "KiB"],
  ["Tasks", TASKS_MAX],
  ["Addresses", ADDRESS_PORTS.count],
  ["Zones", ZONES_MAX],
  ["Host groups", GROUPS_MAX],
  ["Users", USERS_MAX],
  ["Join tokens, including used ones", TOKENS_MAX],
  ["Active jobs", JOBS_LIVE_MAX],
  ["Registry size", REGISTRY_FULL_BYTES / MIB, "MiB"],
  ["Request body size", HTTP_BODY_BYTES_MAX / MIB, "MiB"],
  ["Connections per API listen address", HTTP_CONNECTIONS_MAX],
  ["Blocking reads per agent", INDEX_WAITERS_MAX],
  ["Event streams per agent", EVENT_STREAMS_MAX],
] as const;
