import { expect, test } from "vitest";

import { keepsDirectWrites } from "#shared/registry/queries/direct-writes.ts";
import { membersToUpgrade, nextLevelOf } from "#shared/registry/queries/rules-level-blockers.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { kindOf, type RegistryLog } from "#test/support/registry-log.ts";

const SAFE_REDIS = { level: 3, engine: "redis", set: { promise: "safe", port: 10_000 } } as const;
const nodes = [{ uuid: "a", master: true }, { uuid: "b" }];

function install(log: RegistryLog, ...versions: string[]): void {
  for (const [i, software_version] of versions.entries())
    log.must({ type: "member.update", peer: `peer-${i + 1}`, software_version });
}

function upgrade(log: RegistryLog): RegistryLog {
  install(log, "0.5.0", "0.5.0", "0.5.0");
  while (log.state.level < 5) log.must({ type: "level.raise", to: nextLevelOf(log.state) });
  return log;
}

test.each([
  ["a safe Redis of level 3", {}, true],
  ["a safe Redis of level 4", { level: 4 }, false],
  ["a fast Redis", { set: {} }, false],
  ["a safe Tarantool", { engine: "tarantool" }, false],
] as const)("whether an upgrade exempts %s", (_, differences, isExempt) => {
  const { state } = upgrade(withReplicaSet(["a", "b"], { ...SAFE_REDIS, ...differences }));
  expect(keepsDirectWrites(state, SET)).toBe(isExempt);
  expect(decodeState(encodeState(state))).toEqual(state);
});

test("a host with 0.4.0 holds the cluster at level 3, unless it leads and raises the level itself", () => {
  const log = withReplicaSet(["a", "b"], SAFE_REDIS);
  install(log, "0.5.0", "0.4.0", "0.5.0");
  expect(kindOf(log.apply({ type: "level.raise", to: nextLevelOf(log.state) }))).toBe("upgrade_required");
  expect(membersToUpgrade(log.state, 4, log.state.at)).toEqual(["tnt2.public.i"]);
  log.must({ type: "level.raise", to: 4 });
  expect(keepsDirectWrites(upgrade(log).state, SET)).toBe(false);
});

test("other changes and rollbacks neither end an exemption nor bring it back", () => {
  const log = upgrade(withReplicaSet(["a", "b"], SAFE_REDIS));
  log.must({ type: "replicaset.update", uuid: SET, nodes, name: "renamed" });
  log.must({ type: "config.restore", version: 1 });
  expect(keepsDirectWrites(log.state, SET)).toBe(true);
  log.must({ type: "replicaset.update", uuid: SET, nodes, direct_writes: false });
  log.must({ type: "config.restore", version: 1 });
  expect(keepsDirectWrites(log.state, SET)).toBe(false);
});
