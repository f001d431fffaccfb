import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";
import { databaseOf, type Database } from "#shared/registry/queries/databases.ts";

/** The uuid of the test replica set. */
export const SET = "1d1bc8a5-0c55-4f0e-9a4c-3f5a2c6e7b01";

/** Returns the test replica set as a change starts from it. */
export function databaseIn({ state }: RegistryLog): Database {
  const database = databaseOf(state, SET);
  if (database === undefined) throw new Error("there is no set");
  return database;
}

function emptyCluster(hosts: number): RegistryLog {
  const log = new RegistryLog();
  log.must(makeCluster());
  for (let n = 2; n <= hosts; n += 1) {
    log.must({ type: "member.add", member: makeMember(n) });
    log.must({ type: "member.activate", peer: `peer-${n}` });
  }
  return log;
}

/**
 * Builds a registry with one replica set applied as version 1. The nth database is on the nth host, and the first is
 * the requested primary.
 */
export function withReplicaSet(
  nodes: readonly string[],
  {
    hosts = 3,
    zoneOf = () => 1,
    engine = "tarantool",
    nodeOf = () => ({}),
    set: setFields = {},
    log = emptyCluster(hosts),
  }: {
    readonly hosts?: number;
    readonly zoneOf?: (n: number) => number;
    readonly engine?: EngineKind;
    readonly nodeOf?: (uuid: string) => Partial<CommandOf<"node.register">>;
    readonly set?: Partial<CommandOf<"replicaset.create">>;
    /** The cluster, which has `hosts` hosts at the newest rules level by default. */
    readonly log?: RegistryLog;
  } = {},
): RegistryLog {
  for (const n of [1, 2, 3]) log.must({ type: "zone.create", name: `zone ${n}` });
  for (const [i, uuid] of nodes.entries()) {
    const engines = [{ uuid, name: `db-${uuid}`, engine }];
    log.must({ type: "member.update", peer: `peer-${i + 1}`, engines });
    log.must({
      type: "node.register",
      uuid,
      zone_id: zoneOf(i + 1),
      uri: `${uuid}:3301`,
      cfg: {},
      ...nodeOf(uuid),
    });
  }
  const set = nodes.map((uuid, i) => ({ uuid, master: i === 0 }));
  log.must({ type: "replicaset.create", uuid: SET, nodes: set, ...setFields });
  log.must({ type: "config.apply" });
  return log;
}
