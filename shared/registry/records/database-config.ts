import { Type, type Static } from "typebox";

import { Timestamp, Count } from "./shared-field-schemas.ts";
import { RegisteredNode } from "./database-node.ts";
import { ReplicaSet } from "./replica-set.ts";
import { Router } from "./vshard-router.ts";
import { Sharding } from "./sharding.ts";
import { Weights, Zone } from "./zone.ts";

/** The complete configuration of the cluster's databases. Each list is sorted by key. */
const Configuration = {
  zones: Type.Array(Zone),
  weights: Weights,
  nodes: Type.Array(RegisteredNode),
  replicaSets: Type.Array(ReplicaSet),
  routers: Type.Array(Router),
  shardings: Type.Array(Sharding),
};

/** A snapshot of the database configuration as applied. Later changes take effect with the next version. */
export const ConfigVersion = Type.Object({
  version: Count,
  createdAt: Timestamp,
  /** For a rollback, the database configuration version that was restored. */
  restores: Type.Optional(Count),
  /** The bucket count with which data has been sharded as of this version. Storages cannot change it. */
  buckets: Type.Optional(Count),
  ...Configuration,
});
export type ConfigVersion = Readonly<Static<typeof ConfigVersion>>;
export type Configuration = Pick<ConfigVersion, keyof typeof Configuration>;
