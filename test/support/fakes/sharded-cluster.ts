import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import type { BucketCounts, ShardingReport } from "#shared/model/sharding.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { SELF_PEER, type FakeApi } from "./fake-api.ts";

export const STORAGE: NonNullable<ShardingReport["storage"]> = {
  spaces: ["items"],
  hasData: false,
  schema: "done",
};

/** The report of a storage with the buckets `first` to `last`. It has none if `last` is 0. */
export function storageWith(
  first: number,
  last: number,
  { quietS = 60, ...more }: Partial<BucketCounts> & { readonly quietS?: number } = {},
): ShardingReport {
  const counts = { active: last - first + 1, pinned: 0, sending: 0, receiving: 0, garbage: 0, ...more };
  return {
    buckets: { counts, ranges: last === 0 ? [] : [{ first, last }], quietS },
    storage: STORAGE,
    alerts: [],
  };
}

export function routerWith(
  buckets: Partial<ShardingReport["router"]>,
  ...codes: readonly string[]
): ShardingReport {
  return {
    router: { available_rw: 0, available_ro: 0, unreachable: 0, unknown: 0, ...buckets },
    alerts: codes.map((code) => ({ code, text: `About ${code}` })),
  };
}

/**
 * Adds a healthy sharded cluster to an existing cluster: 300 buckets on the shards s1 to s3, whose only nodes are n1 to
 * n3, and the dedicated router r. All run on the API's own host.
 */
export function addShardedCluster(api: FakeApi): void {
  const { members, configVersions, replicaSets } = api.registry.state;
  const member = members.get(SELF_PEER) as Member;
  const uuids = ["n1", "n2", "n3", "r"];
  const engines = uuids.map((uuid) => ({ uuid, name: uuid, engine: "tarantool" }) as const);
  members.set(SELF_PEER, { ...member, engines });
  for (const n of [1, 2, 3]) {
    const set: ReplicaSet = {
      uuid: `s${n}`,
      name: `s${n}`,
      master: `n${n}`,
      nodes: [{ uuid: `n${n}`, off: false }],
    };
    replicaSets.set(set.uuid, set);
    reportSharding(api, set.master, storageWith(100 * n - 99, 100 * n));
  }
  reportSharding(api, "r", routerWith({ available_rw: 300 }));
  configVersions.set(1, {
    version: 1,
    nodes: uuids.map((uuid) => ({ uuid, name: uuid, hostname: member.name, uri: "host:3301", cfg: {} })),
    replicaSets: [...replicaSets.values()],
    routers: [{ uuid: "r" }],
    shardings: [{ name: "", bucketCount: 300, application: "" }],
  } as unknown as ConfigVersion);
}

/** Sets what a node reports. A silent one is missing from its host's response. */
export function reportSharding(
  api: FakeApi,
  uuid: string,
  sharding: ShardingReport | "no vshard" | "down" | "silent",
  {
    error = null,
    takesWrites = true,
  }: Partial<Pick<EngineStatus & EngineReport, "error" | "takesWrites">> = {},
): void {
  const report: EngineReport = {
    uuid,
    version: "2.6.0",
    configured: true,
    takesWrites,
    position: "",
    requestsPerSecond: 0,
    connections: 0,
    uptimeS: 0,
    replication: [],
    ...(typeof sharding === "object" && { sharding }),
  };
  const others = api.databases.get(SELF_PEER)?.filter((one) => one.uuid !== uuid) ?? [];
  const status = { uuid, applied: 1, error, report: sharding === "down" ? null : report };
  api.databases.set(SELF_PEER, sharding === "silent" ? others : [...others, status]);
}

export function changeTopology(api: FakeApi, fields: Partial<ConfigVersion>): void {
  const { configVersions } = api.registry.state;
  configVersions.set(1, { ...(configVersions.get(1) as ConfigVersion), ...fields });
}

export function changeShard(api: FakeApi, uuid: string, fields: Partial<ReplicaSet>): void {
  Object.assign(api.registry.state.replicaSets.get(uuid) as ReplicaSet, fields);
}
