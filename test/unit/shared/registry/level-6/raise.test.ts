import { describe, expect, test } from "vitest";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { epochMs } from "#shared/lib/time.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { jobsBlockingRaise } from "#shared/registry/level-6/unfinished-jobs.ts";
import { behaviorOf, SCRIPTED_BEHAVIOR } from "#shared/registry/queries/group-behavior.ts";
import { hasImageRetention } from "#shared/registry/queries/image-retention.ts";
import { isReconciled, ownedId } from "#shared/registry/queries/reconciled-groups.ts";
import { releasesOf, storedReleasesOf } from "#shared/registry/queries/releases.ts";
import { shardsOf } from "#shared/registry/queries/sharding.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { raiseTo, withOlderHosts } from "#test/support/level-6-log.ts";
import { kindOf, makeMember, type RegistryLog } from "#test/support/registry-log.ts";
import { SET } from "#test/support/fleet/replica-set-builder.ts";
import { rewriteReplicaSets } from "#shared/registry/level-6/rewrite-replica-sets.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";

/** Applies a command that only the frozen rules have. */
const old = (log: RegistryLog, command: object) => log.must(command as Command);

/** Raises the level to 7, and checks that today's codec reads the result, which has no marker left. */
function raised(log: RegistryLog): RegistryLog {
  raiseTo(log, 7);
  const text = encodeState(log.state);
  expect(text).not.toMatch(
    /"(?:inherited|isScripted|stopsWithinDrain|implicitShards|predatesImageRetention)"/,
  );
  expect(encodeState(decodeState(text))).toBe(text);
  return log;
}

/** Returns a cluster of 0.4.0 with the group `web`, which has `count` instances. */
function withGroup({ size = 2, count = 2, isNative = true } = {}): RegistryLog {
  const log = withOlderHosts(1, 4);
  const own = { metadata: {}, by: "a" };
  const profile = isNative ? ownedId("web", { name: "web", spec: {} }) : "senlin";
  log.must({
    type: "profile.create",
    id: profile,
    name: "web",
    kind: "muster.instance-1.0",
    spec: {},
    ...own,
  });
  const sizes = { min_size: 0, max_size: size, desired_capacity: size, timeout_s: 60 };
  log.must({ type: "elasticcluster.create", id: "web", name: "web", profile, config: {}, ...sizes, ...own });
  const action = { id: "web", action: "a" };
  log.must({ type: "elasticcluster.begin", ...action, name: "A", status: "resizing", reason: "" });
  const template = { kind: "fake", system: "none", memory: { min: 0, max: 0 }, vcpus: 1 } as const;
  log.must({
    type: "elasticcluster.grow",
    id: "web",
    next_index: 1,
    template: { ...template, params: {}, disks: [], disk_template: "diskless" },
    nodes: [{ count, region: null, zone: null, place: { host: "peer-1", memory_room: 1000 } }],
  });
  const nodes = [...log.state.groupNodes.values()].map(({ id, instance }) => ({
    id,
    instance,
    failure: null,
  }));
  log.must({ type: "elasticnode.finished", nodes });
  log.must({ type: "elasticcluster.end", ...action });
  return log;
}

const groupOf = ({ state }: RegistryLog) => state.scalingGroups.get("web") ?? expect.unreachable();

describe("a scaling group from 0.4.0", () => {
  test.each([true, false])("keeps its behavior as explicit values (adopted by 0.6.0: %j)", (isAdopted) => {
    const log = withGroup();
    raiseTo(log, 6);
    if (isAdopted) old(log, { type: "scalinggroup.adopt", id: "web" });
    expect([isReconciled(groupOf(log)), behaviorOf(groupOf(log))]).toEqual([isAdopted, SCRIPTED_BEHAVIOR]);
    expect(groupOf(raised(log)).desiredState).toMatchObject({
      isExclusive: true,
      restart: "on-failure",
      autoReplace: false,
      update: { surge: false },
    });
  });

  test("gets the release history that its record implied", () => {
    const log = withGroup();
    raiseTo(log, 6);
    old(log, { type: "scalinggroup.adopt", id: "web" });
    const implied = releasesOf(log.state, groupOf(log));
    expect([implied.length, storedReleasesOf(log.state, "web")]).toEqual([1, []]);
    expect(storedReleasesOf(raised(log).state, "web")).toEqual(implied);
  });

  test.each([
    [3, 3],
    [1, 2],
  ])("of size 2 with %i instances gets the size %i, so that none is deleted", (count, size) => {
    expect(groupOf(raised(withGroup({ count })))).toMatchObject({ desired: size, maxSize: size });
  });

  test("gets no desired state if the Senlin API made it", () => {
    const log = withGroup({ isNative: false });
    const before = groupOf(log);
    expect(groupOf(raised(log))).toEqual({ ...before, isIpv4Only: true });
  });

  test("is the same after a recovery from a backup of 0.4.0 as after the raises", () => {
    const log = withGroup();
    const recovery = { member: makeMember(1), uid: 1, at: epochMs(5000), incarnation: 2 };
    const recovered = decodeState(encodeState(recoverState(log.state, recovery)));
    expect(recovered.level).toBe(7);
    expect(canonicalJson(recovered.scalingGroups.get("web"))).toBe(canonicalJson(groupOf(raised(log))));
  });
});

/** Returns a cluster of 0.4.0 with sharding, and a managed Tarantool. */
function withShard({ level = 4, ...settings }: { level?: number; port?: number } = {}): RegistryLog {
  const log = withOlderHosts(1, level);
  log.must({ type: "zone.create", name: "zone" });
  log.must({
    type: "member.update",
    peer: "peer-1",
    engines: [{ uuid: "a", name: "a", engine: "tarantool" }],
  });
  log.must({ type: "node.register", uuid: "a", zone_id: 1, uri: "a:3301", cfg: {} });
  log.must({
    type: "replicaset.create",
    uuid: SET,
    copies: 1,
    nodes: [{ uuid: "a", master: true }],
    ...settings,
  });
  log.must({ type: "sharding.set", bucket_count: 100 });
  log.must({ type: "config.apply" });
  return log;
}

test("a managed database that was a shard without asking stays one at every level, and gets that role", () => {
  const log = withShard();
  for (const level of [4, 5, 6]) {
    raiseTo(log, level);
    expect(shardsOf(log.state)).toMatchObject([{ uuid: SET }]);
  }
  expect(shardsOf(raised(log).state)).toMatchObject([{ uuid: SET, sharding: "shard" }]);
  expect(log.state.replicaSets.get(SET)).toMatchObject({ sharding: "shard" });
});

describe("a database's port", () => {
  const privatePorts = ({ state }: RegistryLog) =>
    [[...state.replicaSets.values()], appliedConfiguration(state)?.replicaSets ?? []].map((sets) =>
      sets.filter(({ isPortPrivate }) => isPortPrivate).map(({ port }) => port),
    );

  test("becomes private if an earlier version may have chosen it", () => {
    expect(privatePorts(raised(withShard({ level: 5, port: 10_000 })))).toEqual([[10_000], [10_000]]);
  });

  test.each([
    { level: 5, port: 6379 },
    { level: 5, port: 12_000 },
    { level: 6, port: 10_000 },
  ])("stays published if it was named: %j", (database) => {
    expect(privatePorts(raised(withShard(database)))).toEqual([[], []]);
  });

  test.each([
    [0, [10_000]],
    [1, []],
  ])("of a database created %i ms after an older cluster reached level 6 is private: %j", (ms, ports) => {
    const log = withShard({ level: 5, port: 10_000 });
    raiseTo(log, 6);
    const { state } = log;
    Object.assign(state.cluster ?? {}, { openPortsUntil: 5000 });
    state.masters.set(SET, { history: [{ event: "elected", at: 5000 + ms }] } as never);
    rewriteReplicaSets(state);
    expect(privatePorts(log)).toEqual([ports, ports]);
  });
});

test.each([
  [null, false],
  ["on", true],
])("a cluster that kept all image versions, with the setting %j, removes them: %j", (value, removes) => {
  const log = withShard();
  log.must({ type: "settings.change", changes: [{ scope: "cluster", key: "image_retention", value }] });
  raiseTo(log, 6);
  expect([hasImageRetention(log.state), hasImageRetention(raised(log).state)]).toEqual([removes, removes]);
});

test("the raise waits for a job that only the frozen rules can finish", () => {
  const log = withShard();
  const steps = [
    { do: "pause", ms: 60_000 },
    { do: "commands", commands: [{ type: "config.apply_set", uuid: SET }] },
  ];
  const { id } = old(log, {
    type: "job.submit",
    by: "a",
    uid: null,
    ops: [{ name: "X", params: {}, steps }],
  });
  raiseTo(log, 6);
  log.must({ type: "member.update", peer: "peer-1", software_version: "0.7.0" });
  const raise = () => kindOf(log.apply({ type: "level.raise", to: 7 }));
  expect([jobsBlockingRaise(log.state), raise()]).toEqual([[id], "change_refused"]);
  log.must({ type: "job.cancel", id: Number(id) });
  expect([raise(), log.state.level]).toEqual([null, 7]);
});
