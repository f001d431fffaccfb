import { describe, expect, test } from "vitest";

import type { Command } from "#shared/registry/command-catalog.ts";
import { assignmentOf, primaryRoleOf } from "#shared/databases/ha/desired-replication-role.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const of = { replicaset: SET, version: 1 };

function grant(log: RegistryLog, node: string, position: string | null = null): void {
  const term = log.state.masters.get(SET)?.term ?? 0;
  log.must({ type: "master.grant", ...of, term, node, position });
}
const term = (log: RegistryLog): number => log.state.masters.get(SET)?.term ?? 0;

describe("a database node's assignment", () => {
  test("follows from the applied configuration, not from the staged one", () => {
    const log = withReplicaSet(["a", "b", "c"]);
    const cfg = { readahead: 1 };
    const change: Command = { type: "node.update", uuid: "b", user: "shop:a:b", repl_user: "copier", cfg };
    log.must(change);
    grant(log, "a");
    const before = assignmentOf(log.state, "b");
    expect(before).toMatchObject({ version: 1, replicaset: SET, master: "a" });
    expect(before?.desiredState("a")).toMatchObject({ user: null, replUser: null, cfg: {} });
    log.must({ type: "config.apply" });
    const after = assignmentOf(log.state, "b");
    expect(after).toMatchObject({ version: 2, master: "a" });
    expect(after?.desiredState("a")).toEqual({
      user: { name: "shop", password: "a:b" },
      replUser: { name: "copier", password: "" },
      cfg,
      replicaSet: {
        uuid: SET,
        master: { uuid: "a", address: "a:3301" },
        peers: [
          { uuid: "a", address: "a:3301" },
          { uuid: "c", address: "c:3301" },
        ],
        epoch: { term: expect.any(Number) },
        exists: false,
      },
    });
  });

  test("is null for an unknown or unassigned node; a disabled node is standalone", () => {
    const log = withReplicaSet(["a", "b", "c"]);
    grant(log, "a");
    expect(assignmentOf(log.state, "peer-1")).toBeNull();
    const nodes = [
      { uuid: "a", master: true },
      { uuid: "b", off: true },
    ];
    log.must({ type: "replicaset.update", uuid: SET, nodes });
    log.must({ type: "config.apply" });
    const alone = {
      uuid: SET,
      master: { uuid: "b", address: "b:3301" },
      peers: [],
      exists: true,
      isOff: true,
    };
    expect(assignmentOf(log.state, "b")?.desiredState("b")?.replicaSet).toEqual(alone);
    expect(assignmentOf(log.state, "c")).toBeNull();
    expect(assignmentOf(log.state, "a")?.desiredState("a")?.replicaSet?.peers).toEqual([]);
    expect(assignmentOf(log.state, "a")?.desiredState("b")).toBeNull();
  });

  test("has no primary before the first election, and the former primary during a handover", () => {
    const log = withReplicaSet(["a", "b"]);
    expect(assignmentOf(log.state, "b")?.master).toBeNull();
    grant(log, "a");
    log.must({ type: "master.release", ...of, term: term(log), next: "b" });
    expect(assignmentOf(log.state, "b")?.master).toBe("a");
    log.must({ type: "master.released", replicaset: SET, term: term(log), position: "5" });
    expect(assignmentOf(log.state, "b")?.master).toBe("b");
  });

  test("allows bootstrapping the replica set only until a primary has served", () => {
    const log = withReplicaSet(["a", "b"]);
    const exists = (uuid: string) => assignmentOf(log.state, uuid)?.desiredState(uuid)?.replicaSet?.exists;
    grant(log, "a");
    expect(exists("a")).toBe(false);
    log.must({ type: "master.serve", replicaset: SET, term: term(log), lease_ms: null });
    log.must({ type: "master.release", ...of, term: term(log), next: "b" });
    log.must({ type: "master.released", replicaset: SET, term: term(log), position: "5" });
    expect(exists("b")).toBe(true);
  });
});

test("each node's primary role follows grants and releases", () => {
  const log = withReplicaSet(["a", "b"]);
  const both = () => [primaryRoleOf(log.state, "a", "peer-1"), primaryRoleOf(log.state, "b", "peer-2")];
  const none = { type: "none" };
  expect(both()).toEqual([none, none]);
  grant(log, "a");
  const held = {
    type: "holds",
    replicaset: SET,
    hasOthers: true,
    hasBegun: false,
    version: 1,
    leaseMs: null,
  };
  expect(both()).toEqual([{ ...held, term: term(log), position: null }, none]);
  log.must({ type: "master.release", ...of, term: term(log), next: "b" });
  expect(both()).toEqual([{ type: "releases", replicaset: SET, term: term(log) }, none]);
  log.must({ type: "master.released", replicaset: SET, term: term(log), position: "5" });
  expect(both()).toEqual([none, { ...held, term: term(log), position: "5" }]);
});

test("a second host declaring the primary's UUID neither holds nor releases the role", () => {
  const log = withReplicaSet(["a", "b"]);
  const engines = [{ uuid: "a", name: "copy", engine: "tarantool" as const }];
  log.must({ type: "member.update", peer: "peer-3", engines });
  grant(log, "a");
  const on = (host: string) => primaryRoleOf(log.state, "a", host).type;
  expect([on("peer-1"), on("peer-3")]).toEqual(["holds", "none"]);
  log.must({ type: "master.release", ...of, term: term(log), next: "b" });
  expect([on("peer-1"), on("peer-3")]).toEqual(["releases", "none"]);
});

test.each([
  ["fast", ["a"]],
  // A safe election may grant a position that only another replica has.
  ["safe", ["c", "a"]],
] as const)("after a switchover in %s mode, the new primary may catch up from %j", (durability, sources) => {
  const log = withReplicaSet(["a", "b", "c"], { set: { promise: durability } });
  grant(log, "a");
  log.must({ type: "master.synced", replicaset: SET, term: term(log), nodes: ["b", "c"], among: ["b", "c"] });
  log.must({ type: "master.release", ...of, term: term(log), next: "b" });
  log.must({ type: "master.released", replicaset: SET, term: term(log), position: '{"1":9}' });
  expect(assignmentOf(log.state, "b")?.desiredState("b")?.replicaSet?.inSync).toEqual(sources);
});
