import { describe, expect, test } from "vitest";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { fromDifference, jsonLength, toDifference } from "#shared/registry/config-version-differences.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { rehashAll, scrubRecords, stateHash } from "#shared/registry/state-hash.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { stagedConfiguration } from "#shared/registry/queries/staged-configuration.ts";

/** Applies `count` replica sets one by one, in an order that differs from that of their keys. */
function withSets(count: number): RegistryLog {
  const log = withHosts(1);
  const uuids = Array.from({ length: count }, (_, n) => `n${(n * 7) % count}`);
  log.must({ type: "zone.create", name: "zone" });
  const engines = uuids.map((uuid) => ({ uuid, name: uuid, engine: "redis" as const }));
  log.must({ type: "member.update", peer: "peer-1", engines });
  for (const uuid of uuids) {
    log.must({ type: "node.register", uuid, zone_id: 1, uri: `${uuid}:1`, cfg: { note: `of ${uuid}` } });
    log.must({ type: "replicaset.create", uuid: `set-${uuid}`, nodes: [{ uuid, master: true }] });
    log.must({ type: "config.apply" });
  }
  return log;
}

const applied = ({ state }: RegistryLog): ConfigVersion => appliedConfiguration(state) as ConfigVersion;
const copiesOfFirstNode = ({ state }: RegistryLog): number => encodeState(state).split('"of n0"').length - 1;

describe("a snapshot", () => {
  test("has an unchanged record once for all versions, and once as staged", () => {
    expect(copiesOfFirstNode(withSets(30))).toBe(2);
  });

  test("restores additions, changes, deletions and rollbacks, and shares the unchanged records again", () => {
    const log = withSets(30);
    log.must({ type: "node.update", uuid: "n3", cfg: {} });
    log.must({ type: "replicaset.delete", uuid: "set-n5" });
    log.must({ type: "config.apply" });
    log.must({ type: "config.restore", version: 25 });
    const read = decodeState(encodeState(log.state));
    expect(read.configVersions).toEqual(log.state.configVersions);
    expect(new Set([...read.configVersions.values()].map(({ nodes }) => nodes[0])).size).toBe(1);
  });

  test.each([
    ["beyond the previous version", "[0,99]"],
    ["that is repeated", "[0,1],[0,1]"],
    ["that is too short", "[0,0]"],
  ])("with a range %s is refused", (_, range) => {
    const text = encodeState(withSets(2).state).replace('"nodes":[[0,1]', `"nodes":[${range}`);
    expect(() => decodeState(text)).toThrow("the snapshot is damaged");
  });
});

test("a difference keeps the order of records", () => {
  const before = applied(withSets(5));
  const after = { ...before, nodes: before.nodes.toReversed() };
  expect(fromDifference(toDifference(after, before), before)).toEqual(after);
});

test("the state hash covers the order of a version's records", () => {
  const log = withSets(5);
  const [before, version] = [stateHash(log.state), applied(log)];
  log.state.configVersions.set(version.version, { ...version, nodes: version.nodes.toReversed() });
  rehashAll(log.state);
  expect(stateHash(log.state)).not.toBe(before);
});

test("scrubbing finds a version's record that was modified in memory, although its hash is cached", () => {
  const log = withSets(2);
  Object.assign(applied(log).nodes[1] ?? {}, { uri: "other:1" });
  expect([...scrubRecords(log.state)]).toContain("configVersions/2");
});

test.each([0, 1, 5])("the size limit counts every character of a configuration with %i sets", (count) => {
  const staged = stagedConfiguration(withSets(count).state);
  expect(jsonLength(staged)).toBe(canonicalJson(staged).length);
});
