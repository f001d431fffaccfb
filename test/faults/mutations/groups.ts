import { BACKUPS } from "./backups.ts";
import { CONSENSUS } from "./consensus.ts";
import { DURABILITY } from "./durability.ts";
import { FAILOVER, FAILSAFE, STALLS } from "./failover.ts";
import type { MutationGroup } from "./mutation.ts";
import { PATCHING } from "./patching.ts";
import { PERMISSIONS } from "./permissions.ts";
import { POSTGRES_FAILOVER, POSTGRES_TIMELINES } from "./postgres-failover.ts";
import { STALE_INPUTS } from "./stale-inputs.ts";
import { STATUS } from "./status.ts";
import { STOPPING } from "./stopping.ts";
import { TASKS } from "./tasks.ts";
import { SHARDING } from "./sharding.ts";

export const MUTATION_GROUPS: readonly MutationGroup[] = [
  SHARDING,
  BACKUPS,
  DURABILITY,
  FAILOVER,
  STALLS,
  FAILSAFE,
  POSTGRES_FAILOVER,
  POSTGRES_TIMELINES,
  PERMISSIONS,
  STALE_INPUTS,
  STATUS,
  PATCHING,
  STOPPING,
  TASKS,
  CONSENSUS,
];
