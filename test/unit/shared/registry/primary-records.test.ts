import { expect, test } from "vitest";

import { RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";
import { epochMs } from "#shared/lib/time.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { ROLE_CHANGES_MAX } from "#shared/registry/limits.ts";
import { detectedNode } from "#shared/registry/queries/database-nodes.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { kindOf, makeMember, type RegistryLog } from "#test/support/registry-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { detectedNodes } from "#shared/registry/queries/staged-configuration.ts";

/** Creates an applied replica set with nodes a, b and c on three hosts, and a as primary. */
function serving(): RegistryLog {
  const log = withReplicaSet(["a", "b", "c"]);
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  return log;
}

function primary(log: RegistryLog): Primary {
  const found = log.state.masters.get(SET);
  if (found === undefined) throw new Error("the set has no record");
  return found;
}

const currentTerm = (log: RegistryLog) => ({ replicaset: SET, term: primary(log).term });
const stagedPrimary = (log: RegistryLog) => log.state.replicaSets.get(SET)?.master;

test("a switchover has no primary until the former one confirms its release", () => {
  const log = serving();
  log.must({ type: "master.release", ...currentTerm(log), next: "b", version: 2 });
  expect(primary(log)).toMatchObject({ node: null, former: "a", next: "b", released: false, version: 2 });
  log.must({ type: "master.released", ...currentTerm(log), position: "9" });
  expect(primary(log)).toMatchObject({ node: "b", former: "a", next: null, position: "9", version: 2 });
  expect(invariantViolations(log.state)).toEqual([]);
});

test("a primary's starting position is retained until the next primary is named", () => {
  const log = serving();
  const reportSynced = (more: object) =>
    log.must({ type: "master.synced", ...currentTerm(log), nodes: [], among: [], ...more });
  reportSynced({ began: "h:1" });
  log.must({ type: "master.release", ...currentTerm(log), next: "b", version: 2 });
  log.must({ type: "master.released", ...currentTerm(log), position: "h:9" });
  expect(primary(log).began).toBeUndefined();
  reportSynced({ began: "i:9" });
  reportSynced({});
  log.must({ type: "master.released", ...currentTerm(log), position: null });
  expect(primary(log).began).toEqual({ at: "i:9", after: "a" });
  log.must({ type: "master.grant", ...currentTerm(log), node: "c", position: null, version: 2 });
  expect(primary(log).began).toBeUndefined();
});

test("a former write quorum outlasts a failover, until a primary reports without it", () => {
  const log = serving();
  const reportSynced = (more: object) =>
    log.must({ type: "master.synced", ...currentTerm(log), nodes: [], among: [], ...more });
  reportSynced({ former_quorum: 2 });
  log.must({ type: "master.released", ...currentTerm(log), position: null });
  log.must({ type: "master.grant", ...currentTerm(log), node: "c", position: null, version: 1 });
  expect(primary(log).formerQuorum).toBe(2);
  reportSynced({});
  expect(primary(log)).not.toHaveProperty("formerQuorum");
});

test("each PostgreSQL primary gets a timeline that neither the set nor its data has used", () => {
  const log = withReplicaSet(["a", "b", "c"], { engine: "postgres" });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  const timelineAfterElecting = (node: string, position: string) => {
    log.must({ type: "master.released", ...currentTerm(log), position: null });
    log.must({ type: "master.grant", ...currentTerm(log), node, position, version: 1 });
    return primary(log).timeline;
  };
  expect(timelineAfterElecting("b", "2:100")).toBe(3);
  // c has received nothing of b's timeline, and would choose the same number by itself.
  expect(timelineAfterElecting("c", "2:100")).toBe(4);
  expect(timelineAfterElecting("a", "9:100")).toBe(10);
  expect(primary(serving())).not.toHaveProperty("timeline");
});

test("a voluntary release leaves the set without a primary until the next grant", () => {
  const log = serving();
  log.must({ type: "master.released", ...currentTerm(log), position: null });
  expect(primary(log)).toMatchObject({ node: null, former: "a", next: null, released: true });
  log.must({ type: "master.grant", ...currentTerm(log), node: "c", position: null, version: 1 });
  expect(primary(log)).toMatchObject({ node: "c", former: "a", released: false });
});

test("rejects a grant while the current primary is not released", () => {
  const log = serving();
  const grant = { type: "master.grant", ...currentTerm(log), node: "b", position: null, version: 1 } as const;
  expect(kindOf(log.apply(grant))).toBe("change_refused");
  expect(primary(log).node).toBe("a");
});

test("rejects a command from an earlier term, even after the set is recreated", () => {
  const log = serving();
  const early = { type: "master.released", ...currentTerm(log), position: "1" } as const;
  const nodes = ["a", "b"].map((uuid) => ({ uuid, master: uuid === "b" }));
  log.must({ type: "replicaset.delete", uuid: SET });
  log.must({ type: "config.apply" });
  expect(log.state.masters.size).toBe(0);
  log.must({ type: "replicaset.create", uuid: SET, nodes });
  log.must({ type: "config.apply" });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "b", position: null, version: 3 });
  expect(kindOf(log.apply(early))).toBe("change_refused");
  expect(primary(log).node).toBe("b");
});

test("does not promote a switchover target that was removed from the set", () => {
  const log = serving();
  log.must({ type: "master.release", ...currentTerm(log), next: "b", version: 1 });
  const nodes = ["a", "c"].map((uuid) => ({ uuid, master: uuid === "a" }));
  log.must({ type: "replicaset.update", uuid: SET, nodes });
  log.must({ type: "config.apply" });
  log.must({ type: "master.released", ...currentTerm(log), position: "9" });
  expect(primary(log)).toMatchObject({ node: null, next: null, released: true });
});

test("does not promote the target if the former primary's position is unknown", () => {
  const log = serving();
  log.must({ type: "master.release", ...currentTerm(log), next: "b", version: 1 });
  log.must({ type: "master.released", ...currentTerm(log), position: null });
  expect(primary(log)).toMatchObject({ node: null, former: "a", next: null, released: true });
});

test("a failover updates the staged primary, unless a different one was requested", () => {
  const log = serving();
  log.must({ type: "master.released", ...currentTerm(log), position: null });
  log.must({ type: "master.grant", ...currentTerm(log), node: "b", position: null, version: 1 });
  expect(stagedPrimary(log)).toBe("b");
  log.must({ type: "replicaset.set_master", uuid: SET, node: "c" });
  log.must({ type: "master.released", ...currentTerm(log), position: null });
  log.must({ type: "master.grant", ...currentTerm(log), node: "a", position: null, version: 1 });
  expect(stagedPrimary(log)).toBe("c");
});

test("cluster recovery clears the primary and advances its term", () => {
  const log = serving();
  const state = recoverState(log.state, {
    member: makeMember(1),
    uid: null,
    at: epochMs(1000),
    incarnation: 2,
  });
  const term = log.state.index + RECOVERY_INDEX_GAP;
  const known = { former: "a", host: "peer-1", version: 1 };
  const free = { ...known, term, node: null, next: null, released: false, position: null };
  expect(state.masters.get(SET)).toEqual({ replicaset: SET, ...free });
  expect(decodeState(encodeState(state))).toEqual(state);
  expect(primary(log).node, "the copy is as it was").toBe("a");
});

test("an unregistered engine is a detected node; the older host wins a duplicate declaration", () => {
  const log = withReplicaSet(["a"]);
  const engines = ["a", "z"].map((uuid) => ({ uuid, name: `db-${uuid}`, engine: "redis" as const }));
  log.must({ type: "member.update", peer: "peer-3", engines });
  expect(detectedNodes(log.state)).toContainEqual({ uuid: "z", hostname: "tnt3.public.i", name: "db-z" });
  expect(detectedNodes(log.state).map(({ uuid }) => uuid)).not.toContain("a");
  const again = decodeState(encodeState(log.state));
  for (const state of [log.state, again]) expect(detectedNode(state, "a")?.peer).toBe("peer-1");
});

test("a duplicate declaration on an older host does not displace the primary's host", () => {
  const log = withReplicaSet(["z", "a"]);
  const engines = [{ uuid: "a", name: "copy", engine: "redis" as const }];
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  log.must({ type: "member.update", peer: "peer-1", engines });
  expect(primary(log).host).toBe("peer-2");
  expect(detectedNode(log.state, "a")?.peer).toBe("peer-2");
  log.must({ type: "master.released", ...currentTerm(log), position: null });
  log.must({ type: "master.grant", ...currentTerm(log), node: "a", position: null, version: 1 });
  expect(primary(log).host).toBe("peer-2");
  log.must({ type: "member.update", peer: "peer-2", engines: [] });
  expect(detectedNode(log.state, "a")?.peer, "it is declared there no more").toBe("peer-1");
});

test("after a restore, only the restored node can be promoted and no replica counts as in sync", () => {
  const log = withReplicaSet(["a", "b", "c"]);
  const grant = (node: string) =>
    ({ type: "master.grant", ...currentTerm(log), node, position: "5", version: 1 }) as const;
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  log.must({ type: "master.synced", ...currentTerm(log), nodes: ["b", "c"], among: ["b", "c"] });
  log.must({ type: "master.restore", replicaset: SET, node: "b", job: 7 });
  expect(primary(log)).toMatchObject({ node: null, former: "a", released: false, restore: { node: "b" } });
  log.must({ type: "master.released", ...currentTerm(log), position: "9" });
  expect(kindOf(log.apply(grant("a")))).toBe("change_refused");
  log.must(grant("b"));
  const { restore, synced, among } = primary(log);
  expect([restore?.awaited, synced, among]).toEqual([undefined, [], []]);
  expect(kindOf(log.apply({ type: "master.restore", replicaset: SET, node: "b", job: 7 }))).toBe(
    "change_refused",
  );
  log.must({ type: "master.released", ...currentTerm(log), position: null });
  log.must(grant("c"));
  expect(primary(log).restore).toEqual(restore);
  expect(invariantViolations(log.state)).toEqual([]);
});

test("the history has the latest changes of the primary, and survives a snapshot", () => {
  const log = serving();
  for (let n = 0; n < ROLE_CHANGES_MAX; n += 1) {
    log.must({ type: "master.release", ...currentTerm(log), next: null, version: 1, reason: `lost ${n}` });
    log.must({ type: "master.released", ...currentTerm(log), position: null, reason: "as requested" });
    log.must({
      type: "master.grant",
      ...currentTerm(log),
      node: "b",
      position: null,
      version: 1,
      reason: "best",
    });
  }
  const history = decodeState(encodeState(log.state)).masters.get(SET)?.history;
  expect(history).toHaveLength(ROLE_CHANGES_MAX);
  expect(history?.slice(-2)).toMatchObject([
    { event: "demoted", node: "b", reason: `lost ${ROLE_CHANGES_MAX - 1}` },
    { event: "elected", node: "b", reason: "best" },
  ]);
});
