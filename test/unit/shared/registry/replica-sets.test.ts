import { describe, expect, test } from "vitest";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { kindOf, makeMember, RegistryLog } from "#test/support/registry-log.ts";
import { clusterSetupCommands } from "#test/sim/registry/command-generators.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const NODE_NAME = "tnt5.public.i:tnt5";

/** Creates a replica set of nodes 4 and 5, whose hosts left, plus a node on a new host with host 5's name. */
function withDuplicateName(uuid: string): RegistryLog {
  const log = new RegistryLog();
  const newer = makeMember(6, { uuid, name: "tnt5.public.i", software_version: SOFTWARE_VERSION });
  const commands: readonly Command[] = [
    ...clusterSetupCommands(),
    { type: "member.remove", peer: "peer-5" },
    { type: "member.add", member: newer },
    { type: "node.register", uuid, zone_id: 1, uri: "u:6", cfg: {} },
    {
      type: "replicaset.create",
      uuid: "set",
      nodes: [{ uuid: "uuid-4", master: true }, { uuid: "uuid-5" }, { uuid }],
    },
  ];
  for (const command of commands) expect(log.apply(command).result).toMatchObject({ ok: true });
  return log;
}

// Name resolution must not depend on UUID order or registration order.
test.each(["uuid-0", "uuid-9"])(
  "an ambiguous node name resolves to the current member, not the removed one (%s)",
  (uuid) => {
    const log = withDuplicateName(uuid);
    log.apply({ type: "replicaset.set_master", uuid: "set", node: NODE_NAME });
    expect(log.state.replicaSets.get("set")?.master).toBe(uuid);
  },
);

test("a name shared by two removed hosts resolves independently of Map order", () => {
  const primaries = [false, true].map((isReversed) => {
    const log = withDuplicateName("uuid-9");
    log.apply({ type: "member.remove", peer: "peer-6" });
    const nodes = [...log.state.nodes];
    log.state.nodes.clear();
    for (const [key, node] of isReversed ? nodes.toReversed() : nodes) log.state.nodes.set(key, node);
    log.apply({ type: "replicaset.set_master", uuid: "set", node: NODE_NAME });
    return log.state.replicaSets.get("set")?.master;
  });
  expect(primaries).toEqual(["uuid-5", "uuid-5"]);
});

describe("engine validation in config.apply", () => {
  /** Stages a second replica set with one node per given engine, all on one host. */
  function staged(uuid: string, engines: readonly ("tarantool" | "redis")[]): RegistryLog {
    const log = withReplicaSet(["a"]);
    const declared = engines.map((engine, i) => ({ uuid: `${engine}-${i}`, name: `db-${i}`, engine }));
    log.must({ type: "member.update", peer: "peer-2", engines: declared });
    for (const node of declared)
      log.must({ type: "node.register", uuid: node.uuid, zone_id: 1, uri: `${node.name}:1`, cfg: {} });
    const nodes = declared.map((node, i) => ({ uuid: node.uuid, master: i === 0 }));
    log.must({ type: "replicaset.create", uuid, nodes });
    return log;
  }
  const OTHER = "8a274925-a26d-47fc-9e1b-af88ce939412";

  test.each([
    [OTHER, ["tarantool", "redis"] as const, "tarantool-0 is a tarantool and redis-1 a redis"],
    ["optional-uuid", ["tarantool"] as const, /^Tarantool requires a UUID/],
  ])("rejects the set %s of %j", (uuid, engines, reason) => {
    const { result } = staged(uuid, engines).apply({ type: "config.apply" });
    expect(result).toMatchObject({
      ok: false,
      refusal: {
        kind: "cfg_error",
        facts: { where: `the replica set ${uuid}`, reason: expect.stringMatching(reason) },
      },
    });
  });

  test.each([
    [OTHER, ["tarantool", "tarantool"] as const],
    ["optional-uuid", ["redis", "redis"] as const],
  ])("accepts the set %s of %j", (uuid, engines) => {
    expect(staged(uuid, engines).apply({ type: "config.apply" }).result).toMatchObject({ ok: true });
  });
});

test("a port is unique to one replica set and survives later updates", () => {
  const log = withReplicaSet(["a"]);
  log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }], port: 10_000 });
  log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }] });
  expect(log.state.replicaSets.get(SET)).toMatchObject({ port: 10_000 });
  log.must({ type: "member.update", peer: "peer-2", engines: [{ uuid: "b", name: "b", engine: "redis" }] });
  log.must({ type: "node.register", uuid: "b", zone_id: 2, uri: "b:1", cfg: {} });
  const nodes = [{ uuid: "b", master: true }];
  const other = { type: "replicaset.create" as const, uuid: "other", nodes };
  const facts = { field: "port", rule: "is already used by another replica set" };
  expect(log.apply({ ...other, port: 10_000 }).result).toMatchObject({ ok: false, refusal: { facts } });
  log.must({ ...other, port: 10_001 });
});

describe("the uid of a replica set", () => {
  const uidOf = (log: RegistryLog, uuid = SET) => log.state.replicaSets.get(uuid)?.uid;
  const nodes = [{ uuid: "a", master: true }];

  test("is stable and never reused", () => {
    const log = withReplicaSet(["a"]);
    const version = appliedConfiguration(log.state)?.version ?? 0;
    log.must({ type: "replicaset.update", uuid: SET, nodes });
    expect(uidOf(log)).toBe(1);
    log.must({ type: "replicaset.delete", uuid: SET });
    log.must({ type: "replicaset.create", uuid: "other", nodes });
    expect(uidOf(log, "other")).toBe(2);
    log.must({ type: "config.restore", version });
    expect([...log.state.replicaSets.values()].map(({ uuid, uid }) => [uuid, uid])).toEqual([[SET, 1]]);
  });

  test("can be reserved before the set exists", () => {
    const log = withReplicaSet(["a"]);
    expect(log.must({ type: "replicaset.reserve_uid" })).toEqual({ uid: 2 });
    expect(log.must({ type: "replicaset.reserve_uid", uid: 7 })).toEqual({ uid: 7 });
    const again = log.apply({ type: "replicaset.reserve_uid", uid: 7 });
    expect(kindOf(again)).toBe("bad_request");
    log.must({ type: "replicaset.delete", uuid: SET });
    const create = { type: "replicaset.create", uuid: "other", nodes } as const;
    expect(kindOf(log.apply({ ...create, uid: 8 }))).toBe("bad_request");
    log.must({ ...create, uid: 2 });
    expect(uidOf(log, "other")).toBe(2);
  });
});
